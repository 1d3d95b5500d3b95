/**
 * The tables and references in the documentation that come from the program. `npm run docs` writes them into the pages, between
 * `<!-- table: NAME -->` and `<!-- end -->`; a test fails if a page is out of date.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { COMMAND_SETTINGS, SERVER_SETTINGS, settingsTable } from '../../src/cli/config/server-settings.ts';
import { ERROR_CODES, type ErrorCode } from '../../src/core/errors.ts';
import { describeSetting, SETTINGS } from '../../src/core/settings.ts';
import { RETRY_AFTER_S, STATUS_OF } from '../../src/http/errors/status-codes.ts';
import { metricsOf } from '../../src/http/observability/metrics.ts';
import { TestQueue } from '../../src/testing/index.ts';
import { parseMetrics } from '../http/support/prometheus.ts';
import { CHART, peersChart } from './generated/chart.ts';
import { cliReference } from './generated/cli.ts';
import { httpReference } from './generated/http.ts';
import { table } from './generated/table.ts';
import { PAGES, ROOT, readPage } from './support/markdown.ts';

function topicsTable(): string {
  const rows = SETTINGS.map(([name, setting]) => [
    `\`${name}\``,
    setting.default === null ? 'none' : `\`${setting.default}\``,
    describeSetting(setting),
  ]);
  return table(['setting', 'default', 'meaning'], rows);
}

async function metricsTable(): Promise<string> {
  const queue = await TestQueue.start();
  const families = [...parseMetrics(await metricsOf(queue).read()).values()];
  await queue.stop();
  const rows = families.map(({ name, type, help }) => [`\`${name}\``, type, help]);
  return table(
    ['metric', 'type', 'meaning'],
    rows.sort(([a], [b]) => (a! < b! ? -1 : 1)),
  );
}

function errorsTable(): string {
  const rows = (Object.keys(ERROR_CODES) as ErrorCode[])
    .sort((a, b) => STATUS_OF[a] - STATUS_OF[b])
    .map((code) => [`\`${code}\``, `${STATUS_OF[code]}`, ERROR_CODES[code], `${RETRY_AFTER_S[code] ?? ''}`]);
  return table(['code', 'status', 'meaning', '`Retry-After`, in seconds'], rows);
}

const TABLES: Readonly<Record<string, () => string | Promise<string>>> = {
  server: () => settingsTable(SERVER_SETTINGS),
  commands: () => settingsTable(COMMAND_SETTINGS),
  topics: topicsTable,
  metrics: metricsTable,
  errors: errorsTable,
  cli: cliReference,
  http: httpReference,
};

const PLACES = /(<!-- table: (\w+) -->\n).*?(<!-- end -->)/gs;

/** The page as it should be. */
export async function withTables(text: string): Promise<string> {
  const tables = new Map<string, string>();
  for (const [, , name] of text.matchAll(PLACES)) tables.set(name!, await TABLES[name!]!());
  return text.replace(PLACES, (_all, begin, name, end) => `${begin}\n${tables.get(name)}\n\n${end}`);
}

if (process.argv[1] === import.meta.filename) {
  writeFileSync(join(ROOT, CHART), peersChart());
  for (const page of PAGES) {
    const text = readPage(page);
    const wanted = await withTables(text);
    if (wanted === text) continue;
    writeFileSync(join(ROOT, page), wanted);
    console.log(`updated ${page}`);
  }
}
