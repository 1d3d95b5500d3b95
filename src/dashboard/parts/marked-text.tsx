/** Texts with marked parts: the match of a search, and the tokens of JSON. */

/** Shows `text` on one line, and highlights the first match. Long text is clipped so that the match stays visible. */
export function Match({ text, find }: { readonly text: string; readonly find: string }) {
  // Also searches for the JSON-escaped text, because payloads are JSON. Ignores case through the flag `i`, because
  // `toLowerCase` lengthens `İ` and would shift the match.
  const forms = [JSON.stringify(find).slice(1, -1), find].map((form) => form.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&'));
  const match = find === '' ? null : new RegExp(forms.join('|'), 'iu').exec(text);
  if (match === null) return <>{text}</>;
  const { index: at, 0: found } = match;
  return (
    <span class="match">
      <span>{text.slice(0, at)}</span>
      <mark>{found}</mark>
      <span>{text.slice(at + found.length)}</span>
    </span>
  );
}

/** Matches a JSON string, number, boolean or null. The match of a key includes its colon. */
const TOKEN = /("(?:[^"\\]|\\.)*":?|-?\d[\d.e+-]*|true|false|null)/;
/** The longest text that gets syntax highlighting. It is limited, because each token needs a DOM element. */
const COLOURED_CHARACTERS = 10_000;

const kindOf = (token: string): string | undefined =>
  token.endsWith(':') ? undefined : token.startsWith('"') ? 'string' : 'scalar';

export const Json = ({ text }: { readonly text: string }) => (
  <>
    {text.length > COLOURED_CHARACTERS
      ? text
      : text.split(TOKEN).map((part, index) =>
          index % 2 === 0 ? (
            part
          ) : (
            <span key={index} class={kindOf(part)}>
              {part}
            </span>
          ),
        )}
  </>
);
