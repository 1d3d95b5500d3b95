/** Formats text for people: aligned columns, readable numbers, and names that are safe to print in a terminal. */

/** The maximum displayed length of a name, in characters. */
export const SHOWN_NAME = 128;

// Matches characters that must be escaped: control characters can command a terminal, and invisible ones can disguise a
// name. Variation selectors are exempt, because they only choose the style of an emoji.
const UNSAFE = /(?![\ufe0e\ufe0f])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}\p{Co}\p{Cn}\p{Default_Ignorable_Code_Point}]/u;
const MARK = /\p{M}/u;
/**
 * The maximum number of combining marks on one character. Real languages need three. A taller stack of marks could be
 * drawn over the lines above.
 */
const MARKS = 3;

const escaped = (char: string): string => `\\u{${char.codePointAt(0)!.toString(16)}}`;

/** Escapes untrusted text, and cuts it at `max` characters. */
export function safeText(text: string, max = SHOWN_NAME): string {
  const pieces: string[] = [];
  let length = 0;
  // Escapes a leading combining mark, which would attach to a character outside this text.
  let marks = MARKS;
  for (const char of text.slice(0, max * 2 + 2)) {
    const isMark = MARK.test(char);
    marks = isMark ? marks + 1 : 0;
    const piece = UNSAFE.test(char) || marks > MARKS ? escaped(char) : char;
    pieces.push(piece);
    length += piece === char ? 1 : piece.length;
    if (length > max) break;
  }
  if (length <= max) return pieces.join('');
  // Truncates between characters, so that it never cuts an escape sequence in two.
  while (length > max - 1) {
    const piece = pieces.pop()!;
    length -= piece.startsWith('\\u{') ? piece.length : 1;
  }
  return `${pieces.join('')}…`;
}

export const count = (value: number): string => value.toLocaleString('en-US');

/** `1 task`, `1,200 tasks`. */
export const counted = (number: number, noun: string): string => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];

/** Formats a size: `512 B`, `1.5 KiB`, `3.0 GiB`. */
export function size(bytes: number): string {
  const power = bytes < 1024 ? 0 : Math.min(UNITS.length - 1, Math.floor(Math.log2(bytes) / 10));
  return `${power === 0 ? Math.round(bytes) : (bytes / 1024 ** power).toFixed(1)} ${UNITS[power]}`;
}

/** Formats a duration: `4.2 s`, `3 min 5 s`, `2 h 10 min`, `5 d`. */
export function duration(ms: number): string {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(1))} s`;
  const whole = Math.floor(ms / 1000);
  const [large, size, small, part] =
    whole < 3600 ? ['min', 60, 's', 1] : whole < 86_400 ? ['h', 3600, 'min', 60] : ['d', 86_400, 'h', 3600];
  const rest = Math.floor((whole % size) / part);
  return `${Math.floor(whole / size)} ${large}${rest === 0 ? '' : ` ${rest} ${small}`}`;
}

export const time = (ms: number): string => new Date(ms).toISOString();

/** A table with numbers aligned to the right. The caller must escape the cells. */
export function columns(heads: readonly string[], rows: readonly (readonly (string | number | null)[])[]): string {
  const cells = rows.map((row) =>
    row.map((cell) => (cell === null ? '–' : typeof cell === 'number' ? count(cell) : cell)),
  );
  const numeric = heads.map((_, at) => rows.every((row) => typeof row[at] !== 'string') && rows.length > 0);
  const widths = heads.map((head, at) => Math.max(width(head), ...cells.map((row) => width(row[at] ?? ''))));
  const line = (row: readonly string[]): string =>
    row
      .map((cell, at) => {
        const fill = ' '.repeat(widths[at]! - width(cell));
        return numeric[at] ? fill + cell : cell + fill;
      })
      .join('  ')
      .trimEnd();
  return [heads, ...cells].map(line).join('\n');
}

/** Counts characters, not UTF-16 units. Characters that take two columns count as one. */
const width = (text: string): number => Array.from(text).length;

/** Copies a substring, so that V8 can free the longer text that it was sliced from (Q10). */
export const detached = (text: string): string => JSON.parse(JSON.stringify(text));
