/** Bounds the work of the router (Q10), which decodes the URL of a request before any key is checked. */
import { countOf } from '../../core/json.ts';

/** The maximum length of a path parameter. It must fit a task id, which can contain a message id of 2,048 bytes. */
export const MAX_PARAM_LENGTH = 8192;
/** The maximum number of percent escapes in a path. A name needs at most one for each byte, and an id needs none. */
const MAX_PATH_ESCAPES = 300;
/** A path that the router refuses with «a part of the path is too long», without decoding it. */
const TOO_LONG_PATH = `/v1/topics/${'x'.repeat(MAX_PARAM_LENGTH + 1)}`;

/** Returns the path and the query to route. @param base the base path of the server, which is removed */
export const routableUrl = (target = '', base = ''): string => boundEscapes(withoutBase(originForm(target), base));

/**
 * Reduces a request target to its path and query (RFC 9112, section 3.2). The router would parse the host of an
 * absolute URL, which takes 100 ms for a crafted name.
 */
const originForm = (target: string): string =>
  target.startsWith('/') ? target : target.replace(/^(https?:\/\/[^/?#]*)?\/?/i, '/');

/** Removes the base path from the URL of a request. */
const withoutBase = (url: string, base: string): string =>
  base !== '' && url.startsWith(base) && /^[/?]|^$/.test(url.slice(base.length))
    ? url.slice(base.length).replace(/^(?!\/)/, '/')
    : url;

/**
 * Returns `TOO_LONG_PATH`, which the router refuses, if the URL's path has too many percent escapes. Decoding thousands
 * of escapes would cost the router a millisecond and 200 KB.
 */
function boundEscapes(url: string): string {
  if (url.length <= MAX_PATH_ESCAPES) return url;
  return countOf(url.split('?', 1)[0]!, '%') > MAX_PATH_ESCAPES ? TOO_LONG_PATH : url;
}
