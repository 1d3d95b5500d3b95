import type { Content } from './tables.ts';

/** Cuts large content into pieces of at most this length. A surrogate pair stays together, so each piece is valid text. */
export function* piecesOf<C extends Content>(content: C, length: number): Generator<C> {
  for (let [from, to] = [0, 0]; from < content.length; from = to) {
    to = from + length;
    if (typeof content !== 'string') yield content.subarray(from, to) as C;
    else {
      if (isSecondUnit(content.charCodeAt(to))) to--;
      yield content.slice(from, to) as C;
    }
  }
}

const isSecondUnit = (code: number): boolean => code >= 0xdc00 && code < 0xe000;

/** A driver remembers so much content that it has written ahead, and for so long. These are options of `LRUCache`. */
export const REMEMBERED = {
  maxSize: 256 * 1024 * 1024,
  sizeCalculation: ({ content }: { readonly content: Content }): number => content.length,
  ttl: 30_000,
  ttlAutopurge: true,
};
