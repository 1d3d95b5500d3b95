/** The character encoding of a document, as browsers find and use it (encoding.spec.whatwg.org). */
import { isUtf8 } from 'node:buffer';
import { getBOMEncoding, legacyHookDecode, normalizeEncoding } from '@exodus/bytes/encoding.js';
import { percentEncodeAfterEncoding } from '@exodus/bytes/whatwg.js';

/** Browsers look at 1,024 bytes first, and start again if they find a declaration later in the head. */
const DECLARATION_BYTES = 16 * 1024;
const IN_HEADER = /charset=["']?([\w-]+)/i;
const IN_META = /<meta\s[^<>]*?charset\s*=\s*["']?([\w-]+)/i;
const IN_PROLOG = /^(?:@charset "|<\?xml\s[^<>]*?encoding=["'])([\w-]+)/;

/** The text of a document, and the name of its encoding. The default is UTF-8 if it fits. */
export function decode(body: Buffer, contentType: string): { readonly text: string; readonly encoding: string } {
  const start = body.toString('latin1', 0, DECLARATION_BYTES).replace(/<!--[\s\S]*?(?:-->|$)/g, '');
  // A document that can declare UTF-16 in ASCII is not UTF-16.
  const declared = (encodingIn(start, IN_META) ?? encodingIn(start, IN_PROLOG))?.replace(/^utf-16.*/, 'utf-8');
  const encoding =
    getBOMEncoding(body) ?? encodingIn(contentType, IN_HEADER) ?? declared ?? (isUtf8(body) ? 'utf-8' : 'windows-1252');
  return { text: legacyHookDecode(body, encoding), encoding };
}

const encodingIn = (text: string, pattern: RegExp): string | null => normalizeEncoding(pattern.exec(text)?.[1] ?? '');

/** Browsers send the query of a link in the encoding of its page, and the path always in UTF-8. */
export function encodeQuery(href: string, encoding: string): string {
  if (encoding.startsWith('utf-')) return href;
  // The URL parser removes this white space, but not its escapes.
  const trimmed = href.replace(/[\t\n\r]/g, '').trim();
  return trimmed.replace(
    /^([^?#]*\?)([^#]+)/,
    (_, before, query) => before + percentEncodeAfterEncoding(encoding, query, ` "#'<>`),
  );
}

/** Browsers keep the bytes of a URL in a header, in any encoding. undici gives each byte as a character of Latin-1. */
export const escapeBytes = (header: string): string =>
  header.replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16)}`);
