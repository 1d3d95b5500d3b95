/**
 * The resident topics, as a map by name and as a list sorted by name. In the list, the topics of a prefix form one
 * range.
 *
 * When a shard is handed over to another server, its topics are evicted in steps. Meanwhile `get`, `has` and `from`
 * hide them.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { Topic } from './topic.ts';

export class NameIndex extends Map<string, Topic> {
  /** The topics, sorted by name, in chunks. A chunk is empty only if there is no topic. */
  readonly #chunks: Topic[][] = [[]];

  override get(name: string): Topic | undefined {
    const topic = super.get(name);
    return topic?.isHandedOver ? undefined : topic;
  }

  override has(name: string): boolean {
    return this.get(name) !== undefined;
  }

  /** Returns a topic that was handed over to another server, and is not evicted yet. `get` hides such topics. */
  handedOver(name: string): Topic | undefined {
    const topic = super.get(name);
    return topic?.isHandedOver ? topic : undefined;
  }

  override set(name: string, topic: Topic): this {
    const index = this.#chunkOf(name);
    const chunk = this.#chunks[index]!;
    const at = countBefore(chunk, name);
    chunk.splice(at, chunk[at]?.name === name ? 1 : 0, topic);
    if (chunk.length > KNOBS.nameChunk) this.#chunks.splice(index + 1, 0, chunk.splice(KNOBS.nameChunk / 2));
    return super.set(name, topic);
  }

  override delete(name: string): boolean {
    if (!super.delete(name)) return false;
    const index = this.#chunkOf(name);
    const chunk = this.#chunks[index]!;
    chunk.splice(countBefore(chunk, name), 1);
    if (chunk.length === 0 && this.#chunks.length > 1) this.#chunks.splice(index, 1);
    return true;
  }

  /** Yields the topics in sorted order, starting at a name. The caller must not add or delete topics meanwhile. */
  *from(name: string): Generator<Topic> {
    let index = this.#chunkOf(name);
    let at = countBefore(this.#chunks[index]!, name);
    for (; index < this.#chunks.length; index++, at = 0) {
      const chunk = this.#chunks[index]!;
      for (; at < chunk.length; at++) if (!chunk[at]!.isHandedOver) yield chunk[at]!;
    }
  }

  /** Returns the index of the chunk in which a name belongs. */
  #chunkOf(name: string): number {
    let [low, high] = [0, this.#chunks.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#chunks[middle]![0]!.name <= name) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

/** Counts the topics of a chunk that sort before a name, by binary search. */
function countBefore(chunk: readonly Topic[], name: string): number {
  let [low, high] = [0, chunk.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (chunk[middle]!.name < name) low = middle + 1;
    else high = middle;
  }
  return low;
}
