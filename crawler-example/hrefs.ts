import { LINK_CHARS } from './url.ts';

/** The limit of a sitemap. More links on one page are noise or a trap. */
const MAX_LINKS = 50_000;

/** The distinct links of a document, as it spells them. Each parser collects its links here, so that none cuts in silence. */
export class Hrefs {
  readonly #all = new Set<string>();
  #isCut = false;

  constructor(links: Iterable<string> = []) {
    this.add(links);
  }

  /** Adds links up to the limit. Skips those that the crawler would never fetch, and joins those that differ in their fragment. */
  add(links: Iterable<string>): void {
    if (this.#isCut) return;
    for (const link of links) {
      const href = link.replace(/#[\s\S]*/, '#');
      if (href === '' || href.length > LINK_CHARS || /^data:/i.test(href) || this.#all.has(href)) continue;
      this.#isCut = this.#all.size === MAX_LINKS;
      if (this.#isCut) return;
      this.#all.add(href);
    }
  }

  /** @param error why the parser has stopped early, if it has */
  parsed(error?: string): Parsed {
    return { hrefs: [...this.#all], error: error ?? (this.#isCut ? `more than ${MAX_LINKS} links` : undefined) };
  }
}

/** What a parser has found in a document. */
export interface Parsed {
  /** The links as the document spells them. */
  readonly hrefs: readonly string[];
  /** The base of relative links, if the document names one. */
  readonly base?: string | undefined;
  readonly title?: string | null;
  /** Why links may be missing. */
  readonly error?: string | undefined;
}

/** Yields the link in each match, if it has one. It keeps no match, because a page can have millions. */
export function* linksIn(
  matches: Iterable<RegExpMatchArray>,
  linkOf: (match: RegExpMatchArray) => string | undefined,
): Generator<string> {
  for (const match of matches) if (match[0].length <= LINK_CHARS) yield linkOf(match) ?? '';
}
