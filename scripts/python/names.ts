/** Converts the API's names and descriptions to those of the Python client. `_convert.py` has the inverse of `pythonName`. */

const KEYWORDS = new Set(
  `and as assert async await break class continue def del elif else except finally for from global if import in is lambda
  nonlocal not or pass raise return try while with yield`.split(/\s+/),
);
const LINE_LENGTH = 120;

/** Whether a field holds milliseconds. Python has a `timedelta` in its place, so the name loses its unit. */
export const isDuration = (field: string): boolean => field.endsWith('Ms');

/** Converts a name to snake case, without its unit. A keyword gets a trailing underscore: `forMs` becomes `for_`. */
export function pythonName(name: string): string {
  if (name === 'leaseMs') return 'lease_time';
  const snake = name.replace(/Ms$/, '').replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
  return KEYWORDS.has(snake) ? `${snake}_` : snake;
}

export const capitalized = (name: string): string => name.charAt(0).toUpperCase() + name.slice(1);

/** A description with Python's names, and without the unit of the HTTP API. */
export const pythonText = (text: string): string =>
  text
    .replace(/,? in milliseconds( since 1970)?| In milliseconds( since 1970)?\./g, '')
    .replace(/this many milliseconds/g, 'this long')
    .replace(/\bNull\b|\bnull\b/g, 'None')
    .replace(/`([a-z]+[A-Z][A-Za-z]*)`/g, (_, name: string) => `\`${pythonName(name)}\``)
    .replaceAll('\\', '\\\\');

function wrap(text: string, indent: string, hanging: string): string[] {
  const lines: string[] = [];
  let line = '';
  for (const word of text.split(' ')) {
    if (line === '') line = indent + word;
    else if (line.length + 1 + word.length <= LINE_LENGTH) line += ` ${word}`;
    else {
      lines.push(line);
      line = indent + hanging + word;
    }
  }
  return [...lines, line];
}

/** The lines of a docstring: its paragraphs, then one entry for each parameter. */
export function docstring(indent: string, paragraphs: readonly string[], parameters: readonly string[] = []): string[] {
  const blocks = paragraphs.map((text, index) => wrap(index === 0 ? `"""${text}` : text, indent, ''));
  if (parameters.length > 0) blocks.push(parameters.flatMap((text) => wrap(text, indent, '    ')));
  const lines = blocks.flatMap((block, index) => (index === 0 ? block : ['', ...block]));
  const single = `${lines[0]}"""`;
  return lines.length === 1 && single.length <= LINE_LENGTH ? [single] : [...lines, `${indent}"""`];
}
