import type { Topic } from './topic.ts';

/** The list is cut into chunks of at most so many topics. To add a topic moves half a chunk on average. */
const MOST = 1_000;

/** All topics in memory, by their names and in the order of their names. */
export class SortedTopics extends Map<string, Topic> {
  /** None is empty but the only one. */
  readonly #chunks: Topic[][] = [[]];

  override set(name: string, topic: Topic): this {
    const index = this.#chunkOf(name);
    const chunk = this.#chunks[index]!;
    const at = placeIn(chunk, name);
    chunk.splice(at, chunk[at]?.name === name ? 1 : 0, topic);
    if (chunk.length > MOST) this.#chunks.splice(index + 1, 0, chunk.splice(MOST / 2));
    return super.set(name, topic);
  }

  override delete(name: string): boolean {
    if (!super.delete(name)) return false;
    const index = this.#chunkOf(name);
    const chunk = this.#chunks[index]!;
    chunk.splice(placeIn(chunk, name), 1);
    if (chunk.length === 0 && this.#chunks.length > 1) this.#chunks.splice(index, 1);
    return true;
  }

  /** Goes through the topics from a name on. Meanwhile, nothing may change. */
  *from(name: string): Generator<Topic> {
    let index = this.#chunkOf(name);
    let at = placeIn(this.#chunks[index]!, name);
    for (; index < this.#chunks.length; index++, at = 0) {
      const chunk = this.#chunks[index]!;
      for (; at < chunk.length; at++) yield chunk[at]!;
    }
  }

  /** How many names begin with a text. */
  countBelow(prefix: string): number {
    return this.#countBefore(`${prefix}\uffff`) - this.#countBefore(prefix);
  }

  #countBefore(name: string): number {
    const index = this.#chunkOf(name);
    let count = placeIn(this.#chunks[index]!, name);
    for (let before = 0; before < index; before++) count += this.#chunks[before]!.length;
    return count;
  }

  /** The last chunk that begins with this name, or before it. */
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

/** How many topics come before a name. */
function placeIn(chunk: readonly Topic[], name: string): number {
  let [low, high] = [0, chunk.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (chunk[middle]!.name < name) low = middle + 1;
    else high = middle;
  }
  return low;
}
