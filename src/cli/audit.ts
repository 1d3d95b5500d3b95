/** `ebbmark audit`: checks a store, reports problems, and repairs them if asked. */
import { existsSync } from 'node:fs';
import type { AuditReport, Finding } from '../audit/report.ts';
import { auditAt } from '../audit/run.ts';
import { columns, count, counted, safeText } from '../core/text.ts';
import { StoreInUseError } from '../storage/store.ts';
import type { StoreAddress } from './config/parsers.ts';
import { readStoreSettings } from './config/read.ts';
import type { Environment, Flags } from './config/server-settings.ts';
import { CommandError, EXIT, noStore, storeFailure } from './failure.ts';
import { print, WARNINGS } from './output.ts';
import { Progress } from './progress.ts';

export type AuditFlags = Flags & { readonly repair?: boolean; readonly json?: boolean; readonly limit: number };

export async function audit(options: AuditFlags, env: Environment): Promise<void> {
  const { repair = false, limit } = options;
  const { address, options: open } = readStoreSettings(options, env);
  if (address.kind === 'sqlite' && !existsSync(address.path)) throw noStore(address);
  const progress = new Progress('rows');
  const auditOptions = { repair, limit, progress: (rows: number) => progress.show(rows) };
  const report = await auditAt({ ...open, migrate: false, log: WARNINGS }, auditOptions)
    .catch((error: unknown) => refuse(error, address))
    .finally(() => progress.end());
  print(options, report, () => reportText(report, repair));
  if (report.repaired < report.found) process.exitCode = EXIT.failed;
}

function refuse(error: unknown, address: StoreAddress): never {
  const failure = storeFailure(error, address, 'file');
  if (!(error instanceof StoreInUseError) || address.kind !== 'sqlite') throw failure;
  throw new CommandError(
    `${(failure as Error).message}\nOr audit a copy:       ebbmark backup copy.db && ebbmark audit --store sqlite:copy.db`,
  );
}

function reportText(report: AuditReport, repair: boolean): string {
  const { store, entries, messages, deletedIds, rules, found, repaired } = report;
  const read = `${counted(entries, 'task row')} and ${counted(messages, 'message id')}`;
  const deleted = deletedIds === 0 ? '' : `\nDeleted ${counted(deletedIds, 'message id')} that a purge had freed.`;
  if (found === 0) return `${store}: no problems in ${read}.${deleted}`;
  const heads = ['problem', 'kind', 'found', ...(repair ? ['repaired'] : []), 'meaning'];
  const rows = rules.map((rule) => [rule.rule, rule.group, rule.found, ...(repair ? [rule.repaired] : []), rule.about]);
  const examples = rules.map((rule) => {
    const more = rule.found - rule.examples.length;
    const lines = rule.examples.map((finding) => `  ${findingText(finding)}`);
    return [`${rule.rule}:`, ...lines, ...(more > 0 ? [`  … and ${count(more)} more (--limit N)`] : [])].join('\n');
  });
  const sum = repair ? `${count(found)} found, ${count(repaired)} repaired` : `${count(found)} found`;
  const hint = repair ? deleted : '\nTo repair what can be repaired, add --repair.';
  return [`${store}: ${sum} in ${read}.${hint}`, columns(heads, rows), ...examples].join('\n\n');
}

/** Formats one problem: its location, its description, and the result of the repair. */
function findingText({ topic, tier, id, uid, key, detail, did, left }: Finding): string {
  const where = [
    topic === '' ? '' : safeText(topic) + (tier === null ? '' : `:${tier}`) + (id === null ? '' : ` ${id}`),
    key === null ? '' : safeText(key),
    uid === null ? '' : safeText(uid),
  ];
  const after =
    did !== null ? ` → ${safeText(did, 300)}` : left !== null ? ` → not repaired: ${safeText(left, 300)}` : '';
  return `${where.filter((part) => part !== '').join('  ')}${topic === '' ? '' : ': '}${safeText(detail, 300)}${after}`;
}
