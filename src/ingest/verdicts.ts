/**
 * A verdict is the decision to stop retrying: the worker marks an input as dead, or rejects one record.
 *
 * Most errors could be transient, so the worker first retries for `retryMs`. That is too slow if thousands of records
 * have the same fault (kind of error). So the worker remembers an input's faults, and rejects a later record with a
 * known fault at once.
 */
import { UnrecoverableError } from '../client/errors.ts';
import type { ActiveInput } from './active-input.ts';
import type { Settings } from './pipeline-context.ts';
import type { WriteError } from './ports.ts';
import { codeOf, storedError } from './rejects.ts';

/** The maximum length of `ActiveInput.recordFaults`. */
const MAX_FAULTS = 16;
/**
 * The error codes of foreign key violations. An outage cannot cause them. So after one rejected record, `noteProgress`
 * blames them on bad records, without waiting for a successful `write` to rule out an outage.
 */
const FOREIGN_KEY_FAULTS = ['23503', 'SQLITE_CONSTRAINT_FOREIGNKEY'];

/** Whether a failure is permanent, or has lasted for `retryMs`. The first failure sets `work.failingSince`. */
export function isFinal({ environment, retryMs }: Settings, work: ActiveInput, error: unknown): boolean {
  const now = environment.monotonic();
  work.failingSince ??= now;
  return error instanceof UnrecoverableError || now - work.failingSince >= retryMs;
}

/** Decides whether to reject a record now, or to retry it. The record has failed in a commit of its own. */
export function decideToReject(settings: Settings, work: ActiveInput, { cause, isBadData }: WriteError): boolean {
  const fault = faultOf(cause);
  if (isBadData || work.recordFaults.includes(fault)) return true;
  // The record at which an input has died has had its retries.
  const wasDead = work.standing.is === 'mine' && work.standing.wasDead;
  if (!wasDead && !isFinal(settings, work, cause)) return false;
  work.suspectedFault = fault;
  return true;
}

/**
 * Resets an input's retry state after its position has moved. If `write` has succeeded, an outage probably did not
 * cause the latest rejection, so that rejection's fault joins `recordFaults`.
 * @param hasStored false if the commit had only rejects
 */
export function noteProgress(work: ActiveInput, hasStored: boolean): void {
  if (work.suspectedFault !== null && (hasStored || FOREIGN_KEY_FAULTS.includes(work.suspectedFault))) {
    if (work.recordFaults.push(work.suspectedFault) > MAX_FAULTS) work.recordFaults.shift();
    work.suspectedFault = null;
  }
  work.failingSince = null;
  work.failures = 0;
}

/**
 * Identifies the fault behind an error: its code, or the place that threw it. The error's message is only the last
 * resort, because it differs from record to record.
 */
const faultOf = (error: unknown): string =>
  codeOf(error) || (/^ +at .*/m.exec(String(Object(error).stack))?.[0] ?? storedError(error));
