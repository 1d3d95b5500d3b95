/** Finds out whether a change of settings, or its undo, breaks an order, changes a limit, or deletes data sooner. */
import type { SettingsPatch, TopicInfo } from '../api/queue.ts';
import { isPrefix } from '../core/names.ts';
import type { SettingName } from '../core/settings.ts';
import { checkTimeout, REFUSES_TASKS, SKIPS_A_TASK } from './task-warnings.ts';

const LIMITS: readonly SettingName[] = ['maxInFlight', 'rate', 'minIntervalMs', 'cooldownMs', 'blockedUntil'];
const QUOTAS: readonly SettingName[] = ['maxWaiting', 'maxWaitingBytes'];
/** The settings that select the log of a new task. Changing them does not move waiting tasks. */
const PLACEMENTS: readonly SettingName[] = ['ordered', 'buckets', 'bands'];
const RETENTIONS: readonly SettingName[] = ['retentionMs', 'deadRetentionMs', 'dedupWindowMs'];

/** The settings that a patch sets or resets. */
export const namesOf = ({ unset = [], ...values }: SettingsPatch): readonly SettingName[] => [
  ...(Object.keys(values) as SettingName[]),
  ...unset,
];

/** Returns the warnings for a change of settings. @param info the topic or prefix before the change */
export function checkSettings(info: TopicInfo, patch: SettingsPatch): readonly string[] {
  const { topic, settings } = info;
  const changed = (among: readonly SettingName[]) => namesOf(patch).filter((name) => among.includes(name));
  const isInForce = (name: SettingName): boolean => settings[name] !== null && settings[name] !== false;
  // Whether the patch may lengthen (1) or shorten (-1) a retention. Unsetting counts as both, because the inherited
  // value is unknown. Null means for ever.
  const mayKeep = (sign: 1 | -1): boolean =>
    changed(RETENTIONS).some(
      (name) =>
        patch.unset?.includes(name) ||
        Math.sign(Number(patch[name] ?? Infinity) - Number(settings[name] ?? Infinity)) === sign,
    );
  return [
    (settings.ordered || isPrefix(topic)) &&
      changed(['ordered', 'stopAtDead']).some(isInForce) &&
      `This breaks the order: ${SKIPS_A_TASK}`,
    !changed(['ordered', 'buckets']).every(isInForce) && 'An order and buckets ignore priorities.',
    changed(PLACEMENTS).length > 0 &&
      'Tasks that wait already keep their place, and may run neither by priority nor by age. An urgent task may wait behind all of them.',
    changed(['bands']).length > 0 &&
      `The server then refuses new tasks with a priority ${
        patch.bands
          ? `below ${patch.bands[0]}`
          : patch.unset?.includes('bands')
            ? 'outside 0 to 9, or below the first inherited band'
            : 'outside 0 to 9'
      }.`,
    changed(['leaseMs']).length > 0 &&
      'This does not reach the subscribers of the Node.js and Python clients. Set the lease time in their options.',
    changed(['maxRunMs']).length > 0 && patch.maxRunMs !== null && checkTimeout(info),
    patch.unset?.some((name) => RETENTIONS.includes(name)) === true && 'The inherited time may be shorter or longer.',
    mayKeep(-1) && 'The server may delete data sooner. An undo does not bring deleted data back.',
    mayKeep(1) &&
      'A longer time applies only to tasks that end or fail from now on. The server still deletes earlier ones at their old time.',
    changed(LIMITS).some(isInForce) &&
      `This changes a limit of ${topic}. It may protect a service that the workers call.`,
    changed(QUOTAS).length > 0 && `This changes a quota of ${topic}. ${REFUSES_TASKS}`,
  ].filter((warning) => warning !== false);
}
