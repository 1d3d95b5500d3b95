/** A timed store wraps a store, and records the duration of each call for the metrics. */
import { type MetricsRecorder, measured } from '../api/queue-metrics.ts';
import type { Store } from '../storage/store.ts';

/** @param clock returns monotonic milliseconds */
export function timedStore(store: Store, metrics: MetricsRecorder, clock: () => number): Store {
  const call = <T>(name: string, make: () => Promise<T>): Promise<T> => measured(metrics.storeCall(name), clock, make);
  const { description, shards, segmentSize, trimRows, largeBytes, file, writeAhead, checkpoints } = store;
  return {
    ...{ description, shards, segmentSize, trimRows, largeBytes, file, writeAhead, checkpoints },
    ...(store.owns === undefined ? {} : { owns: store.owns }),
    ...(store.hasNoRoomFor && { hasNoRoomFor: store.hasNoRoomFor }),
    ...(store.isBehind && { isBehind: store.isBehind }),
    ...(store.fitTrim && { fitTrim: store.fitTrim }),
    readDelayed: store.readDelayed && ((...args) => call('read_range', () => store.readDelayed!(...args))),
    readTaskHeads:
      store.readTaskHeads && ((from, limit) => call('read_range', () => store.readTaskHeads!(from, limit))),
    now: () => store.now(),
    isFull: () => store.isFull(),
    ping: () => call('ping', () => store.ping()),
    close: () => store.close(),
    read: (table, keys) => call('read', () => store.read(table, keys)),
    readRange: (...args) => call('read_range', () => store.readRange(...args)),
    readPage: (...args) => call('read_page', () => store.readPage(...args)),
    readActive: (shard, lanes, from, limit) => call('read_page', () => store.readActive(shard, lanes, from, limit)),
    readTimers: (shard, from, limit) => call('read_page', () => store.readTimers(shard, from, limit)),
    commit: (changes, trimmed, onRefused) => {
      // An empty commit is only an ordering barrier, so it is not measured.
      if (changes.length === 0 && trimmed.length === 0) return store.commit(changes, trimmed, onRefused);
      metrics.batch('commit').observe(changes.length);
      return call('commit', () => store.commit(changes, trimmed, onRefused));
    },
  };
}
