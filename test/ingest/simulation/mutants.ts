import { resolve } from 'node:path';
import { build } from 'esbuild';
import { mutate, readSources } from '../../simulation/mutants/apply.ts';
import type { Mutant } from '../../simulation/mutants/define.ts';
import type { Simulated } from './simulate.ts';

const SQLITE = 'src/ingest/sqlite/index.ts';
const SQL = 'src/ingest/sqlite/sql.ts';

/** Small deliberate bugs. The simulator must catch each within its number of seeds. */
export const MUTANTS: readonly Mutant[] = [
  {
    name: 'no-token-check',
    note: 'a commit passes whoever owns the input',
    seeds: 60,
    edits: [{ file: SQL, find: 'AND owner = ? AND position IS ?', replace: 'AND ? IS NOT NULL AND position IS ?' }],
  },
  {
    name: 'no-position-check',
    note: 'a commit passes wherever the input is',
    seeds: 60,
    edits: [{ file: SQL, find: 'AND position IS ?', replace: 'AND (position IS ? OR TRUE)' }],
  },
  {
    name: 'acknowledged-before-the-commit',
    note: 'an input counts as done when it is read',
    seeds: 60,
    edits: [
      {
        file: 'src/ingest/worker.ts',
        find: "if (state !== 'reading') return this.#finish(work, filled, state);",
        replace: `if (state === 'done') for (const requester of work.requesters) requester.ended({ is: 'done' });
          if (state === 'done') work.requesters.clear();
          if (state !== 'reading') return this.#finish(work, filled, state);`,
      },
    ],
  },
  {
    name: 'unfinished-are-pruned',
    note: 'any input that is old enough is forgotten',
    seeds: 200,
    edits: [
      {
        file: SQL,
        find: `SELECT id FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done' AND updated_at <= ?`,
        replace: 'SELECT id FROM ebbmark_inputs WHERE pipeline = ? AND updated_at <= ?',
      },
      {
        file: SQL,
        find: `SELECT updated_at FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done' AND updated_at <= ?`,
        replace: 'SELECT updated_at FROM ebbmark_inputs WHERE pipeline = ? AND updated_at <= ?',
      },
    ],
  },
  {
    name: 'no-last-extension',
    note: 'the deadline of a message is extended once, and not again before its commit',
    seeds: 60,
    edits: [
      {
        file: 'src/ingest/deliveries.ts',
        find: 'else delivery.until = now + this.#hiddenMs;',
        replace: 'else delivery.until = Number.POSITIVE_INFINITY;',
      },
    ],
  },
  {
    name: 'live-owners-are-robbed',
    note: 'an input is taken over though its owner is not stale',
    seeds: 60,
    edits: [{ file: SQLITE, find: '&& staleInMs > 0', replace: '&& staleInMs > commitTimeoutMs' }],
  },
  {
    name: 'unknown-is-committed',
    note: 'a commit whose outcome is unknown is taken for a success',
    seeds: 60,
    edits: [
      {
        file: 'src/ingest/committer.ts',
        find: 'await this.#pause(++failures);\n      }',
        replace: 'passed = new Set(left.map(({ work }) => work.key));\n      }',
      },
    ],
  },
  {
    name: 'all-are-written',
    note: 'write gets the records of inputs that did not pass',
    seeds: 60,
    edits: [
      {
        file: 'src/ingest/committer.ts',
        find: '(keys.has(batch.work.key) ? batch.records : [])',
        replace: 'batch.records',
      },
    ],
  },
  {
    name: 'forgotten-looks-new',
    note: 'a worker that was away for long stores an input that was done and forgotten meanwhile',
    seeds: 60,
    edits: [{ file: SQLITE, find: 'else if (since > forgottenTo + 2 * commitTimeoutMs)', replace: 'else' }],
  },
  {
    name: 'late-chunk-is-lost',
    note: 'records that arrive between two batches are dropped',
    seeds: 60,
    edits: [
      {
        file: 'src/ingest/batch-reader.ts',
        find: '() => resolve(null)',
        replace: '() => { this.#asked = null; resolve(null); }',
      },
    ],
  },
  {
    name: 'halved-batch-is-lost',
    note: 'the records of a refused batch are not read again',
    seeds: 60,
    edits: [{ file: 'src/ingest/worker.ts', find: 'work.reader!.unread(filled);', replace: '' }],
  },
  {
    name: 'only-write-errors-bisect',
    note: 'a record that breaks the connection is retried for ever',
    seeds: 100,
    edits: [{ file: 'src/ingest/committer.ts', find: 'failures >= attempts &&', replace: 'false &&' }],
  },
  {
    name: 'stalled-reader-keeps-its-input',
    note: 'a worker waits for ever for a reader that hangs',
    seeds: 100,
    edits: [{ file: 'src/ingest/batch-reader.ts', find: ": 'stalled'", replace: ": 'more'" }],
  },
];

const ROOT = resolve(import.meta.dirname, '../../..');

/** Returns the first seed that catches the mutant and its violation, or null. */
export async function caughtBy(mutant: Mutant): Promise<{ readonly seed: number; readonly violation: string } | null> {
  const files = mutate(readSources(ROOT), mutant);
  const outfile = resolve(ROOT, `node_modules/.cache/ebbmark/ingest-${mutant.name}.mjs`);
  await build({
    entryPoints: [resolve(import.meta.dirname, 'simulate.ts')],
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
    logLevel: 'warning',
    outfile,
    plugins: [
      {
        name: 'mutant',
        setup: ({ onLoad }) => {
          for (const [file, contents] of files) {
            const path = resolve(ROOT, file);
            onLoad({ filter: /\.ts$/ }, (args) => (args.path === path ? { contents, loader: 'ts' } : undefined));
          }
        },
      },
    ],
  });
  const { simulate } = (await import(`${outfile}?${Date.now()}`)) as {
    simulate: (seed: number) => Promise<Simulated>;
  };
  for (let seed = 1; seed <= mutant.seeds; seed++) {
    const [violation] = (await simulate(seed)).violations;
    if (violation !== undefined) return { seed, violation };
  }
  return null;
}
