/** The part of `Store` that the completion scanner uses: it walks all checkpoints, and checks the indexes. */
import type { CheckpointRow, KeyOf } from './tables.ts';

export interface CheckpointPage {
  /** The checkpoints of whole topics, idle ones included. They may lack the changes of the last second. */
  readonly rows: readonly CheckpointRow[];
  /** The topic after which the next page begins. Null: this page is the last one. */
  readonly next: string | null;
}

export interface CheckpointWalk {
  /**
   * Reads a page of one slice of the checkpoint table, bypassing the indexes. There are as many slices as shards,
   * but a slice can hold topics of any shard.
   * @param after `next` of the previous page. Null: the first page
   * @param limit the maximum number of rows. It must exceed the 13 rows that one topic can have
   */
  page(slice: number, after: string | null, limit: number): Promise<CheckpointPage>;
  /**
   * Returns the checkpoints whose index entries are missing. Only the owner of a log gets a reliable answer. To other
   * servers, an entry also looks missing if the owner has yet to write it.
   */
  unindexed(logs: readonly KeyOf<'checkpoint'>[]): Promise<readonly CheckpointRow[]>;
  /** Writes the index entries of a log again, and deletes its surplus ones. Only the log's owner may call this. */
  reindex(log: KeyOf<'checkpoint'>): Promise<void>;
}

/** The key that sorts after all checkpoints of a topic. */
export const afterTopic = (topic: string | null): KeyOf<'checkpoint'> | null =>
  topic === null ? null : { topic, tier: Number.MAX_SAFE_INTEGER };

/** Builds a page of whole topics. If the read hit `limit`, drops the last topic, whose rows may be incomplete. */
export function wholeTopics(read: readonly CheckpointRow[], limit: number): CheckpointPage {
  if (read.length < limit) return { rows: read, next: null };
  const rows = read.filter(({ topic }) => topic !== read.at(-1)!.topic);
  return { rows, next: rows.at(-1)!.topic };
}
