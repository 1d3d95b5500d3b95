import type { Store } from '../../../src/storage/store.ts';
import { put, task } from '../rows.ts';

export const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from }, (_, index) => from + index);

/** Stores tasks with these ids, in one commit. */
export const fill = (store: Store, from: number, count: number, bytes = 1_000, tier = 5): Promise<void> =>
  store.commit(
    range(from, from + count).map((id) =>
      put('task', null, task('t', id, { tier, payload: `"${'x'.repeat(bytes)}"` })),
    ),
    [],
  );

export const trim = (store: Store, from: number, to: number): Promise<void> =>
  store.commit([], [{ topic: 't', tier: 5, from, to }]);

export const idsOf = async (store: Store, tier = 5): Promise<number[]> =>
  (await store.readRange('task', { topic: 't', tier, id: 0 }, 1_000_000)).map(({ id }) => id);
