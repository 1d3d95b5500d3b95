import { PREFIX_DEPTH, TOPIC_BYTES } from './bounds.ts';
import { QueueError, show } from './errors.ts';

// biome-ignore lint/suspicious/noControlCharactersInRegex: control characters are what this looks for
const CONTROL = /[\u0000-\u001f\u007f-\u009f]/;

const BEYOND_ASCII = /[\u0080-\uffff]/;
/** Matches an unpaired surrogate. The flag `u` reads a valid pair as one code point, which does not match. */
const LONE_SURROGATE = /[\ud800-\udfff]/u;

/** Whether the text has no lone surrogates. UTF-8 cannot hold them. */
export const isWellFormed = (text: string): boolean => !LONE_SURROGATE.test(text);

export const utf8Bytes = (text: string): number => {
  if (!BEYOND_ASCII.test(text)) return text.length;
  let bytes = 0;
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i);
    bytes += unit < 0x80 ? 1 : unit < 0x800 || (unit >= 0xd800 && unit <= 0xdfff) ? 2 : 3;
  }
  return bytes;
};

/** Returns the rule that a topic name breaks, or null if the name is valid. */
export function topicNameFault(name: unknown): string | null {
  if (typeof name !== 'string') return 'a string';
  if (name.length === 0) return 'at least one character long';
  if (!isWellFormed(name)) return 'free of lone surrogates';
  if (utf8Bytes(name) > TOPIC_BYTES) return `at most ${TOPIC_BYTES} bytes of UTF-8 long`;
  if (CONTROL.test(name)) return 'free of control characters';
  if (name === '*' || name.endsWith('/*')) return 'the name of one topic, but a prefix';
  if (name.includes('*')) return "free of '*', except at the end of a prefix such as 'crawl/*'";
  if (name === '.' || name === '..') return "other than '.' and '..', which HTTP clients remove from addresses";
  return null;
}

export const isTopic = (name: unknown): name is string => topicNameFault(name) === null;

/** Returns a valid topic name unchanged. @throws QueueError `topic-invalid` */
export function checkTopic(name: unknown, path = '/topic'): string {
  if (isTopic(name)) return name;
  const message = `${show(name)} is not ${topicNameFault(name)}; for example: "mail/example.org"`;
  throw new QueueError('topic-invalid', `${path}: ${message}`, [{ path, message }]);
}

/**
 * Returns a valid topic name, or a valid prefix of topics (`crawl/*` or `*`), unchanged.
 * @throws QueueError `topic-invalid`
 */
export function checkTopics(name: unknown, path = '/topic'): string {
  if (name !== '*') checkTopic(isPrefix(name) ? name.slice(0, -1) : name, path);
  if (isPrefix(name) && !hasSums(name.slice(0, -1))) {
    const message = `${show(name)} is not a prefix with at most ${PREFIX_DEPTH} slashes; for example: "crawl/*"`;
    throw new QueueError('topic-invalid', `${path}: ${message}`, [{ path, message }]);
  }
  return name as string;
}

/**
 * Whether `begin` is a prefix that can have sums, settings and charts. It must be empty, or end with a slash and have
 * at most `PREFIX_DEPTH` slashes.
 */
export const hasSums = (begin: string): boolean => isPrefix(`${begin}*`) && begin.split('/').length <= PREFIX_DEPTH + 1;

export const isPrefix = (name: unknown): name is string =>
  typeof name === 'string' && (name === '*' || name.endsWith('/*'));

/**
 * Parses a topic selector of a lease call: a topic name, or a prefix that ends with `*`.
 * @throws QueueError `topic-invalid`
 */
export function checkSelector(topic: unknown, path = '/topic'): { readonly text: string; readonly prefix: boolean } {
  if (typeof topic === 'string' && topic.endsWith('*')) {
    const text = topic.slice(0, -1);
    // '.' and '..' are not valid names, but they are valid prefixes: '.well-known' is a valid name.
    if (text !== '' && text !== '.' && text !== '..') checkTopic(text, path);
    return { text, prefix: true };
  }
  return { text: checkTopic(topic, path), prefix: false };
}

/** Ranks a UTF-16 code unit so that surrogates sort last, because they encode the highest code points. */
const codePointRank = (unit: number): number => (unit < 0xd800 ? unit : unit < 0xe000 ? unit + 0x2000 : unit - 0x800);

const HIGH_UNIT = /[\ud800-\uffff]/;
const SHORT_NAME = 16;

/** Compares names as the databases do: by their bytes in UTF-8. The operator `<` would sort emoji before U+E000. */
export function compareNames(a: string, b: string): number {
  // Uses `<` for long names, because it is far faster than the loop. `<` can give the wrong order only if both names
  // contain a code unit from U+D800 up (`HIGH_UNIT`).
  if (a.length > SHORT_NAME && !(HIGH_UNIT.test(a) && HIGH_UNIT.test(b))) return a < b ? -1 : Number(a > b);
  for (let i = 0; i < a.length && i < b.length; i++) {
    const [one, other] = [a.charCodeAt(i), b.charCodeAt(i)];
    if (one !== other) return codePointRank(one) - codePointRank(other);
  }
  return a.length - b.length;
}

/** A text that sorts between a name and the next one. U+0001 works because names have no control characters. */
export const afterName = (name: string): string => `${name}\u0001`;

/** Returns the exclusive upper bound of the names below a prefix other than `*`: `crawl0` for `crawl/*`. */
export const afterPrefix = (prefix: string): string => `${prefix.slice(0, -2)}0`;

/** The longest prefix, such as `crawl/*` or `*`, that covers both topics `a` and `b`. */
export function commonPrefixOf(a: string, b: string): string {
  let length = 0;
  for (let at = 0; at < a.length && a[at] === b[at]; at++) if (a[at] === '/') length = at + 1;
  return `${a.slice(0, length)}*`;
}

/** The longest prefix that covers a topic: `crawl/*` for `crawl/a`, and `*` for `mail`. */
export const parentPrefixOf = (topic: string): string => `${topic.slice(0, topic.lastIndexOf('/') + 1)}*`;
