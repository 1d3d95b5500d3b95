import { defineConfig } from 'vitepress';
import sidebar from '../.cache/pages/sidebar.json' with { type: 'json' };

/** Makes anchors as GitHub does, so that the same links work there and here. */
const slugify = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');

export default defineConfig({
  title: 'Ebbmark',
  description: 'A priority task queue for very many topics, on Apache Cassandra or in one SQLite file',
  srcDir: '.cache/pages',
  outDir: 'dist',
  cacheDir: '.cache/vite',
  head: [['link', { rel: 'icon', href: '/mark.svg' }]],
  // The build fails at any other dead link.
  ignoreDeadLinks: [/^http:\/\/(127\.0\.0\.1|localhost)/],
  markdown: { anchor: { slugify }, attrs: { disable: true } },
  // The index of the search is one large chunk, which loads on demand.
  vite: { build: { chunkSizeWarningLimit: 2_000 } },
  themeConfig: {
    logo: '/mark.svg',
    nav: sidebar.map(({ text, items }) => ({ text, link: items[0].link })),
    sidebar,
    outline: [2, 3],
    search: {
      provider: 'local',
      // The site evaluates these functions from their text, so they can use nothing else of this file.
      options: {
        miniSearch: {
          // Names such as `topic-full` and `EBBMARK_STORE` count as words too, beside their parts.
          options: { tokenize: (text) => [...text.split(/[\s\p{P}]+/u), ...(text.match(/\w+[-_][\w-]+/g) ?? [])] },
          // These references have many short sections, which would outrank the guides.
          searchOptions: { boostDocument: (id) => (/^\/(api\/|docs\/reference\/(http|cli))/.test(id) ? 0.3 : 1) },
        },
      },
    },
  },
});
