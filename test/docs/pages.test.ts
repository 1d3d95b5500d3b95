/** What the pages show works as it stands; what they link to is there; their tables are the program's own. */
import { access } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { RULES } from '../../src/audit/rules.ts';
import { CHART, peersChart } from './generated/chart.ts';
import { withTables } from './generated-sections.ts';
import { blocksOf, PAGES, ROOT, readPage } from './support/markdown.ts';

describe.each(PAGES)('%s', (page) => {
  const text = readPage(page);

  test('links to what is there', async () => {
    for (const [, target] of text.matchAll(/\]\((?!https?:)([^)\s]+)\)/g)) {
      const [path, anchor] = target!.split('#');
      const file = path === '' ? page : join(dirname(page), path!);
      await expect(access(join(ROOT, file)), target).resolves.toBeUndefined();
      if (anchor !== undefined && file.endsWith('.md')) expect(anchorsOf(readPage(file)), target).toContain(anchor);
    }
  });

  test('has the tables of the program; `npm run docs` writes them', async () => {
    expect(await withTables(text)).toBe(text);
  });

  test('uses the words of docs/concepts.md', () => {
    const prose = text.replace(/^```.*?^```$|`.*?`/gms, '');
    expect(prose.match(/\b(?:queued tasks?|finished tasks?|data cent(?:re|er)s?|takeovers?|holders?)\b/gi)).toBeNull();
  });

  test('has no comment in a command, which zsh would take for arguments', () => {
    for (const block of blocksOf(text)) if (block.language === 'sh') expect(block.text).not.toMatch(/(^|\s)#\s/m);
  });
});

test('the page on audits explains each finding', () => {
  const [, ...cells] = readPage('docs/audit.md').split('\n| `');
  const names = cells.flatMap((cell) => [...`\`${cell.split(' |')[0]}`.matchAll(/`([a-z-]+)`/g)]);
  expect(names.map(([, name]) => name).sort()).toEqual(Object.keys(RULES).sort());
});

test('the index, from which the site takes its navigation, lists each page', () => {
  const listed = [...readPage('docs/README.md').matchAll(/^- \[.+?\]\(([^)#]+)/gm)].map(([, to]) => join('docs', to!));
  expect(PAGES.filter((page) => page !== 'docs/README.md' && !listed.includes(page))).toEqual([]);
});

test('the chart shows the figures of the page on performance; `npm run docs` draws it', () => {
  expect(readPage(CHART)).toBe(peersChart());
});

test('the README stays short', () => {
  expect(readPage('README.md').split('\n').length).toBeLessThanOrEqual(150);
});

/** Anchors as GitHub makes them of headings. */
const anchorsOf = (text: string): readonly string[] =>
  [...text.matchAll(/^#+ (.+)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
