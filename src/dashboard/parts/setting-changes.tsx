/** Describes a change of settings for the confirmation dialog, sends it to the server, and offers an undo. */
import type { SettingsPatch, TopicInfo } from '../../api/queue.ts';
import type { SettingName } from '../../core/settings.ts';
import { call, path } from '../api.ts';
import { counted } from '../formatters.ts';
import { checkSettings, namesOf } from '../setting-warnings.ts';
import { Action } from './action-button.tsx';
import { readable, type Value } from './setting-controls.tsx';
import type { Outcome } from './toast.tsx';

type Labels = Partial<Record<SettingName, string>>;

export const NAMED: Readonly<Record<string, Labels>> = {
  Attempts: {
    maxAttempts: 'Attempts',
    maxRunMs: 'Time-out',
    leaseMs: 'Lease',
    backoffMs: 'First back-off',
    maxBackoffMs: 'Longest back-off',
  },
  Limits: {
    maxInFlight: 'Tasks at a time',
    rate: 'Rate',
    minIntervalMs: 'Interval',
    cooldownMs: 'Cooldown',
    blockedUntil: 'Blocked until',
  },
  'Order and priority': {
    ordered: 'Keep the order',
    stopAtDead: 'Stop at a dead letter',
    weight: 'Weight',
    tierShare: 'Share of low priorities',
    bands: 'Priority bands',
    buckets: 'Buckets',
  },
  Storage: {
    retentionMs: 'Keep ended tasks',
    deadRetentionMs: 'Keep dead letters',
    dedupWindowMs: 'Keep message ids',
    maxWaiting: 'Most waiting tasks',
    maxWaitingBytes: 'Most waiting data',
  },
};
export const LABELS: Labels = Object.assign({}, ...Object.values(NAMED));
export const labelOf = (name: SettingName): string => LABELS[name] ?? name;

/** Lists the old and new values of changed settings, and the warnings of `checkSettings`. */
export function Consequences({ info, patch }: { readonly info: TopicInfo; readonly patch: SettingsPatch }) {
  const { topic, settings, sources = {} } = info;
  return (
    <>
      <ul class="changes">
        {namesOf(patch).map((name) => (
          <li key={name}>
            {labelOf(name)}: {readable(name, settings[name])} →{' '}
            <b>{patch.unset?.includes(name) ? 'inherited' : readable(name, patch[name] as Value)}</b>
            {(sources[name] ?? topic) !== topic && `, which overrides ${sources[name]} from now on`}
          </li>
        ))}
      </ul>
      {checkSettings(info, patch).map((warning) => (
        <p key={warning} class="warning">
          {warning}
        </p>
      ))}
    </>
  );
}

/**
 * Snapshots the named settings of a topic or prefix, as a patch that can undo a later change. The patch sets the values
 * that the topic or prefix defines itself, and unsets those that it inherits.
 */
function ownOf({ topic, settings, sources }: TopicInfo, names: readonly SettingName[]): SettingsPatch {
  const own = names.filter((name) => sources?.[name] === topic);
  const unset = names.filter((name) => !own.includes(name));
  return { ...Object.fromEntries(own.map((name) => [name, settings[name]])), unset };
}

/**
 * Changes settings, and offers an undo. Both the change and the undo fail after a concurrent change of the settings.
 */
export async function changeSettings(shown: TopicInfo, patch: SettingsPatch): Promise<Outcome> {
  const { topic } = shown;
  const names = namesOf(patch);
  const before = ownOf(shown, names);
  const change = (ifOwn: SettingsPatch, to: SettingsPatch) =>
    call<TopicInfo>('PUT', path('topics', topic), { ...to, ifOwn });
  const changed = await change(before, patch);
  // Closes the toast only if the undo succeeds, so that the user can retry a failed undo.
  const restore = (close: () => void) =>
    change(patch, before)
      .then(close)
      .then(() => `Restored the settings of ${topic}.`);
  return {
    text: `Changed ${counted(names.length, 'setting')} of ${topic}.`,
    undo: (close) => (
      <Action
        run={() => restore(close)}
        ask={
          <>
            <p>
              Undo the change of <b>{topic}</b>?
            </p>
            <Consequences info={changed} patch={before} />
          </>
        }
      >
        Undo…
      </Action>
    ),
  };
}
