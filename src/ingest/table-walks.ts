/** Loops over many inputs: the pages of a listing, the unfinished inputs, and the pruning of finished ones. */

import { sizeOf } from './messages/decode-payload.ts';
import { type Context, type Settings, sleep } from './pipeline-context.ts';
import type { Listed } from './ports.ts';
import { bounded } from './time-outs.ts';

export const PAGE = 1_000;

/** The first page size of `unfinished`. Rows may hold whole payloads, so pages start small and grow to `PAGE_BYTES`. */
const FIRST_PAGE = 4;
const PAGE_BYTES = 8 * 1024 * 1024;
const PRUNE_MS = 60_000;
const PRUNE_INPUTS = 10_000;

/** Yields the pages of a listing until the job stops. @throws if a page takes longer than the call time-out */
export async function* pages(
  { environment, callTimeoutMs }: Settings,
  listing: AsyncIterable<Listed | readonly Listed[]>,
  stopping: AbortSignal,
): AsyncGenerator<readonly Listed[]> {
  const iterator = listing[Symbol.asyncIterator]();
  try {
    for (;;) {
      const next = await bounded(environment, 'the listing', callTimeoutMs, stopping, () => iterator.next());
      if (next.done === true) return;
      yield Array.isArray(next.value) ? next.value : [next.value as Listed];
    }
  } catch (error) {
    if (!stopping.aborted) throw error;
  } finally {
    // Closes the iterator without `await`, because `return` would hang if the listing hangs.
    iterator.return?.().catch(() => {});
  }
}

/** Lists the inputs that are not done. @param wanted their ids. Null: all */
export async function* unfinished<R, T>(
  { sink, name }: Context<R, T>,
  wanted: ReadonlySet<string> | null,
): AsyncGenerator<readonly Listed[]> {
  // Lists the state `reading` first. A redrive moves each listed input to `reading`, so a later scan of that state
  // would list the input again.
  for (const state of ['reading', 'waiting', 'dead'] as const) {
    for (let after: string | undefined, limit = FIRST_PAGE, isMore = true; isMore;) {
      const page = await sink.list(name, { state, after, limit });
      after = page.at(-1)?.id;
      isMore = page.length === limit;
      // Sizes the next page by this page's bytes. Rows are sorted by a hash, so each page is a fair sample.
      const bytes = page.reduce((sum, { input }) => sum + sizeOf(input?.source ?? null), 0);
      limit = Math.min(PAGE, 2 * limit, Math.ceil((limit * PAGE_BYTES) / bytes));
      yield page.flatMap(({ id, input }) => (input !== null && (wanted?.has(id) ?? true) ? [input] : []));
    }
  }
}

/** Deletes the rows of old inputs, until the job stops. */
export async function prune<R, T>(
  { environment, sink, name, keep, log }: Context<R, T>,
  stopping: AbortSignal,
): Promise<void> {
  while (!stopping.aborted) {
    // The jitter keeps the processes of a pipeline from pruning at the same time.
    await sleep(environment, PRUNE_MS * (0.5 + environment.random()), stopping);
    try {
      while (!stopping.aborted && (await sink.prune(name, keep, PRUNE_INPUTS)) === PRUNE_INPUTS);
    } catch (error) {
      log.warn({ err: error, pipeline: name }, 'failed to prune old inputs; will retry');
    }
  }
}
