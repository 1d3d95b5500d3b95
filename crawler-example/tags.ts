/**
 * Splits HTML into start tags. It builds no tree: that takes a stack of open elements, and time that grows with the
 * square of its height.
 */
import { decodeHTMLAttribute } from 'entities';
import { Tokenizer } from 'htmlparser2';

export interface Tag {
  /** In lower case, as are the names of its attributes. */
  readonly name: string;
  readonly attributes: Readonly<Record<string, string>>;
  /** The source of the content, if the element holds only text. Empty for other elements, and for scripts. */
  readonly text: string;
}

const SLICE_CHARS = 16_384;
/** More attributes in one tag are a trap. */
const MAX_ATTRIBUTES = 1_000;
const TEXT_ELEMENTS = ['style', 'title', 'textarea', 'xmp', 'iframe', 'noembed', 'noframes', 'plaintext'];

/**
 * Calls `onTag` for each start tag.
 * @param deadline a time of `performance.now()`
 * @returns false if the deadline came before the end
 */
export function readTags(html: string, deadline: number, onTag: (tag: Tag) => void): boolean {
  let name = '';
  let pairs: [name: string, value: string][] = [];
  let [key, value] = ['', ''];
  /** Where the text of the open element begins. Null: no element of `TEXT_ELEMENTS` is open. */
  let textAt: number | null = null;
  // Of two attributes with one name, the first counts.
  const emit = (text = ''): void => onTag({ name, attributes: Object.fromEntries(pairs.reverse()), text });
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
        pairs = [];
      },
      onattribname(start, end) {
        [key, value] = [html.slice(start, end).toLowerCase(), ''];
      },
      onattribdata(start, end) {
        value += html.slice(start, end);
      },
      onattribend() {
        if (pairs.length < MAX_ATTRIBUTES) pairs.push([key, decodeHTMLAttribute(value)]);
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
