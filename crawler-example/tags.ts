/**
 * Splits HTML into start tags. It builds no tree: that takes a stack of open elements, and time that grows with the
 * square of its height.
 */
import { decodeHTMLAttribute } from 'entities';
import { Tokenizer } from 'htmlparser2';

export interface Tag<Key extends string> {
  /** In lower case, as are the names of its attributes. */
  readonly name: string;
  readonly attributes: Readonly<Partial<Record<Key, string>>>;
  /** The source of the content, if the element holds only text. Empty for other elements. */
  readonly text: string;
}

const SLICE_CHARS = 16_384;
const TEXT_ELEMENTS = ['script', 'style', 'title', 'textarea', 'xmp', 'iframe', 'noembed', 'noframes', 'plaintext'];

/**
 * Calls `onTag` for each start tag.
 * @param keys the attributes to keep. A tag can have millions of others.
 * @param deadline a time of `performance.now()`
 * @returns false if the deadline came before the end
 */
export function readTags<Key extends string>(
  html: string,
  keys: readonly Key[],
  deadline: number,
  onTag: (tag: Tag<Key>) => void,
): boolean {
  let name = '';
  let attributes: Partial<Record<Key, string>> = {};
  let key: Key | undefined;
  let value = '';
  /** Where the text of the open element begins. Null: no element of `TEXT_ELEMENTS` is open. */
  let textAt: number | null = null;
  const emit = (text = ''): void => onTag({ name, attributes, text });
  const endText = (end: number): void => {
    if (textAt !== null) emit(html.slice(textAt, end));
    textAt = null;
  };
  const ignore = (): void => {};
  const tokenizer = new Tokenizer(
    // XHTML and SVG have empty elements such as `<script/>`.
    { decodeEntities: false, recognizeSelfClosing: true },
    {
      onopentagname(start, end) {
        name = html.slice(start, end).toLowerCase();
        attributes = {};
      },
      onattribname(start, end) {
        const found = html.slice(start, end).toLowerCase();
        key = keys.find((one) => one === found);
        value = '';
      },
      onattribdata(start, end) {
        value += html.slice(start, end);
      },
      onattribend() {
        // Of two attributes with one name, the first counts.
        if (key !== undefined) attributes[key] ??= decodeHTMLAttribute(value);
      },
      onopentagend(end) {
        if (TEXT_ELEMENTS.includes(name)) textAt = end + 1;
        else emit();
      },
      onselfclosingtag: () => emit(),
      onclosetag: (start) => endText(start - '</'.length),
      onend: () => endText(html.length),
      onattribentity: ignore,
      oncdata: ignore,
      oncomment: ignore,
      ondeclaration: ignore,
      onprocessinginstruction: ignore,
      ontext: ignore,
      ontextentity: ignore,
    },
  );
  for (let at = 0; at < html.length; at += SLICE_CHARS) {
    if (performance.now() >= deadline) return false;
    tokenizer.write(html.slice(at, at + SLICE_CHARS));
  }
  tokenizer.end();
  return true;
}
