/** A rule names one kind of fault that an audit can find. */

import type { Rules } from './report.ts';

/** The group and the description of each rule. docs/audit.md explains them. */
export const RULES = {
  'missing-checkpoint': ['lost', 'a log has tasks but no checkpoint, so no server loads it'],
  'partial-checkpoint': ['lost', 'a checkpoint lacks a number, so its topic is quarantined'],
  'unlisted-log': ['lost', 'an index lacks a log with tasks, so no server loads it in time'],
  'missing-tasks': ['lost', 'ids were given out, but their tasks are missing'],
  'partial-row': ['lost', 'a task or schedule has lost an essential column, so servers cannot read it'],
  'missing-content': ['lost', 'the payload or the result of a task is missing'],
  'lost-chunks': ['lost', 'a payload, or a part of a large value, is missing, so servers cannot read its task'],
  'damaged-task': ['lost', 'a task has content that is not JSON'],
  'incomplete-lease': ['lost', 'a leased or retried task lacks a part of its lease, so its topic is quarantined'],
  'unfound-task': ['lost', 'a task cannot be found by its id, or its message id is free'],
  'taken-id': ['lost', 'a message id is taken by a task that has ended or is gone'],
  'endless-hold': ['lost', 'a debounced task waits for an earlier task that will never release it'],
  'late-timer': ['lost', 'a task is due, or expires, before the timer of its checkpoint'],
  'late-schedule': ['lost', 'a schedule is due before its timer, so it fires late or never'],
  'lost-purge': ['disorder', 'a topic has lost the record of a purge, so its next purge would quarantine it'],
  'duplicate-task': ['disorder', 'a task has moved, but its old row is still live, so it would run twice'],
  'unreadable-settings': ['disorder', 'the settings of a topic or prefix cannot be read'],
  'unreadable-schedule': ['disorder', 'the topic, pattern or time zone of a schedule is damaged, so it does not run'],
  'cursor-order': ['disorder', 'the order trimmed ≤ completion ≤ scan ≤ next id is broken'],
  'wrong-cursor': ['disorder', 'a cursor has passed a task that waits or is leased'],
  'wrong-ranges': ['disorder', 'the open ranges or the trim marks of a checkpoint are wrong'],
  'wrong-count': ['disorder', 'the counts of a checkpoint differ from its tasks'],
  'wrong-sum': ['lost', 'the sums of a prefix differ from its checkpoints, so leases may skip its topics'],
} as const satisfies Rules;
export type Rule = keyof typeof RULES;
