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
        const fault = reading.call.ended!.at <= call.began.at ? decrease(reading.at, at) : null;
        if (fault !== null) violations.push(`Q4: ${log} fell: ${fault} (${name(reading.call)}, ${name(call)})`);
      }
      readings.set(log, [...earlier, { call, at }]);
    }
  }
  return violations;
}

/** Describes a cursor that decreased between two readings. */
function decrease(before: PriorityCursors, after: PriorityCursors): string | null {
  const fields = ['nextId', 'scanCursor', 'completionCursor', 'trimmed'] as const;
  const field = fields.find((field) => after[field] < before[field]);
  return field === undefined ? null : `${field} from ${before[field]} to ${after[field]}`;
}
