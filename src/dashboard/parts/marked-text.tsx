/** Texts with marked parts: the match of a search, and the tokens of JSON. */

/** One line of text with the first match marked. A narrow line cuts the text around the match, so the match stays in view. */
export function Match({ text, find }: { readonly text: string; readonly find: string }) {
  const at = find === '' ? -1 : text.toLowerCase().indexOf(find.toLowerCase());
  if (at < 0) return <>{text}</>;
  return (
    <span class="match">
      <span>{text.slice(0, at)}</span>
      <mark>{text.slice(at, at + find.length)}</mark>
      <span>{text.slice(at + find.length)}</span>
    </span>
  );
}

/** Matches a string, with the colon if it is a key, or another scalar. */
const TOKEN = /("(?:[^"\\]|\\.)*":?|-?\d[\d.e+-]*|true|false|null)/;
/** A longer text has no colours, because each token is an element. */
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
