/**
 * Detects a lost bulk call, such as a purge or a redrive at a peer. The caller asks the peer at intervals whether the
 * call is still running. A time-out would not help, because a bulk call may run for an hour.
 */
import { type Environment, whenOver } from '../api/environment.ts';
import { KNOBS } from '../core/knobs.ts';
import { LOST } from './peer-client.ts';

/**
 * A call counts as lost after the peer has replied "not running" this many times in a row. One such reply is not
 * enough: the call may just have finished, with its answer still in transit.
 */
const DENIALS = 2;
/**
 * A call counts as lost if the peer answers no probe for this long. Usually the link monitor detects a silent peer
 * first. This limit covers a peer that has left the cluster, which the link monitor no longer pings.
 */
const SILENCE_MS = 60_000;

/**
 * Makes a bulk call, and probes the peer while it runs. Aborts the call if it counts as lost, or if `signal` aborts.
 * @param isRunning asks the peer. Null: the peer did not answer
 */
export async function probed<T>(
  env: Pick<Environment, 'timer' | 'monotonic'>,
  call: (signal: AbortSignal) => Promise<T>,
  isRunning: () => Promise<boolean | null>,
  signal?: AbortSignal,
): Promise<T> {
  const ending = new AbortController();
  const removeListener = whenOver(env, null, signal, () => ending.abort());
  let [denials, answeredAt] = [0, env.monotonic()];
  const probe = async (): Promise<void> => {
    const answer = await isRunning();
    if (answer !== null) [denials, answeredAt] = [answer ? 0 : denials + 1, env.monotonic()];
    if (denials === DENIALS || env.monotonic() - answeredAt > SILENCE_MS) ending.abort(LOST);
    if (!ending.signal.aborted) cancel = env.timer(KNOBS.bulkProbeMs, probe);
  };
  let cancel = env.timer(KNOBS.bulkProbeMs, probe);
  try {
    return await call(ending.signal);
  } finally {
    cancel();
    removeListener();
    ending.abort();
  }
}
