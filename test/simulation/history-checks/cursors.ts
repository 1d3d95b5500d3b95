/** Q4: both cursors only grow, and completion ≤ scan ≤ next id. */
import type { PriorityCursors } from '../../../src/api/queue.ts';
import type { Call } from '../history.ts';
import { type Facts, name } from './facts.ts';

interface Reading {
  readonly call: Call<'cursors'>;
  readonly at: PriorityCursors;
}

export function cursorsGrow(facts: Facts): readonly string[] {
  const violations: string[] = [];
  const readings = new Map<string, Reading[]>();
  for (const call of facts.calls('cursors')) {
    if (call.answer?.kind !== 'ok') continue;
    for (const at of call.answer.value.priorities) {
      const log = `${call.args.topic}:${at.priority}`;
      const { trimmed, completionCursor, scanCursor, nextId } = at;
      if (!(trimmed <= completionCursor && completionCursor <= scanCursor && scanCursor <= nextId)) {
        violations.push(
          `Q4: ${log} in ${name(call)}: ${trimmed} ≤ ${completionCursor} ≤ ${scanCursor} ≤ ${nextId} does not hold`,
        );
      }
      const earlier = readings.get(log) ?? [];
      for (const reading of earlier) {
        const fault =
          reading.call.ended!.at <= call.began.at ? decrease(reading, { call, at }, facts.history.servers) : null;
        if (fault !== null) violations.push(`Q4: ${log} fell: ${fault} (${name(reading.call)}, ${name(call)})`);
      }
      readings.set(log, [...earlier, { call, at }]);
    }
  }
  return violations;
}

/**
 * Describes a cursor that decreased between two readings. The completion cursor and the trim position are compared only
 * within one server process.
 */
function decrease(before: Reading, after: Reading, servers: number): string | null {
  const sameServer = servers === 1 && before.call.server === after.call.server;
  const fields: readonly (keyof PriorityCursors)[] =
    before.at.priority === 'dead' ? ['nextId'] : ['nextId', 'scanCursor'];
  for (const field of sameServer ? [...fields, 'completionCursor' as const, 'trimmed' as const] : fields) {
    if ((after.at[field] as number) < (before.at[field] as number)) {
      return `${field} from ${before.at[field] as number} to ${after.at[field] as number}`;
    }
  }
  return null;
}
