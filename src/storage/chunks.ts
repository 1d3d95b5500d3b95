/** Both drivers write a large payload or result in chunks, before its commit. */
import type { Content } from './tables.ts';

/** Cuts content into chunks of at most `length`. It never splits a surrogate pair, so each chunk is valid text. */
export function* chunksOf<C extends Content>(content: C, length: number): Generator<C> {
  for (let [from, to] = [0, 0]; from < content.length; from = to) {
    to = from + length;
    if (typeof content !== 'string') yield content.subarray(from, to) as C;
    else {
      if (isLowSurrogate(content.charCodeAt(to))) to--;
      yield content.slice(from, to) as C;
    }
  }
}

const isLowSurrogate = (code: number): boolean => code >= 0xdc00 && code < 0xe000;
