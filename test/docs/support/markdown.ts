/** The pages that people read, and the code blocks in them. */
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

export const ROOT = resolve(import.meta.dirname, '../../..');

export interface Block {
  readonly language: string;
  readonly text: string;
  /** Programs name their file in their first line: `// worker.mjs`. */
  readonly file: string | null;
}

export const PAGES: readonly string[] = [
  'README.md',
  'clients/README.md',
  'crawler-example/README.md',
  ...['docs', 'docs/reference'].flatMap((folder) =>
    readdirSync(join(ROOT, folder))
      .filter((name) => name.endsWith('.md'))
      .map((name) => `${folder}/${name}`),
  ),
];

export const readPage = (page: string): string => readFileSync(join(ROOT, page), 'utf8');

export const blocksOf = (text: string): readonly Block[] =>
  [...text.matchAll(/^```(\w*)\n(.*?)^```$/gms)].map(([, language, code]) => ({
    language: language!,
    text: code!,
    file: /^\/\/ ([\w-]+(?:\.test)?\.m?[jt]s)\n/.exec(code!)?.[1] ?? null,
  }));
