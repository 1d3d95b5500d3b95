import { describe, expect, it } from 'vitest';
import { readPage } from '../../crawler-example/page.ts';

const URL_ = 'http://docs.test/a/page.html';
const parse = (html: string | Buffer, headers = {}) =>
  readPage(URL_, { body: Buffer.from(html as string), headers: { 'content-type': 'text/html', ...headers } });

describe('readPage', () => {
  it('collects links, each once, normalised, in order', () => {
    const { links } = parse(`
      <a href="b.html">b</a> <a href="b.html#part">b again</a> <A HREF='/c.html?utm_source=x'>c</A>
      <link rel="stylesheet" href="no.css">
      <a href="mailto:x@y.z"></a><a href="javascript:void 0"></a><a name="no"></a><a href="page.html#self"></a>
      <script>document.write('<a href="no.html">')</script><!-- <a href="no.html"> --><style>a { b: url(no.html) }</style>
      <a href="i.html?a=1&amp;b=2">entities</a><noscript><a href="j.html"></a></noscript>`);
    expect(links.map((url) => url.replace('http://docs.test', ''))).toEqual([
      '/a/b.html',
      '/c.html',
      '/a/page.html',
      '/a/i.html?a=1&b=2',
      '/a/j.html',
    ]);
  });

  it('leaves out what rel=nofollow marks', () => {
    expect(parse('<a rel="nofollow" href="b"></a><a rel="noopener NoFollow" href="c"></a>').links).toEqual([]);
  });

  it.each([
    ['<meta name="robots" content="nofollow">', false, true],
    ['<meta name="ROBOTS" content="NONE">', true, true],
    ['<meta name="ebbmark-crawler" content="noindex">', true, false],
    ['<meta name="robots" content="max-image-preview:none">', false, false],
    ['<meta name="otherbot" content="noindex,nofollow">', false, false],
  ])('%s', (html, noindex, nofollow) => {
    const page = parse(`${html}<title>t</title><a href="b"></a>`);
    expect(page.title).toBe(noindex ? null : 't');
    expect(page.links).toHaveLength(nofollow ? 0 : 1);
  });

  it('resolves by the first base element, for links before it too', () => {
    const page = parse('<a href="b"></a><base href="/x/"><base href="/y/"><a href="c"></a>');
    expect(page.links).toEqual(['http://docs.test/x/b', 'http://docs.test/x/c']);
    expect(parse('<base href="javascript:1"><a href="b"></a>').links).toEqual(['http://docs.test/a/b']);
  });

  it.each([{ 'x-robots-tag': ['noindex', 'ebbmark-crawler: nofollow'] }, { 'content-type': 'image/png' }])(
    'finds nothing with %j',
    (headers) => {
      expect(parse('<title>t</title><a href="b"></a>', headers)).toEqual({ title: null, links: [] });
    },
  );

  it('reads the title', () => {
    expect(parse('<title>\n A &amp;\t B </title><svg><title>no</title></svg>').title).toBe('A & B');
    expect(parse(`<title>${'x'.repeat(10_000)}</title>`).title).toHaveLength(300);
  });

  it('decodes by header or declaration', () => {
    const title = (bytes: Buffer, charset = '') =>
      parse(bytes, { 'content-type': `text/html; charset=${charset}` }).title;
    const latin1 = Buffer.from('<title>\xe4</title>', 'latin1');
    expect(title(Buffer.from('<title>ä</title>'))).toBe('ä');
    expect(title(latin1, 'iso-8859-1')).toBe('ä');
    expect(title(Buffer.concat([Buffer.from('<meta charset="windows-1252">'), latin1]))).toBe('ä');
    expect(title(Buffer.from('<title>ä</title>'), 'no-such-charset')).toBe('ä');
  });

  it('survives malformed and hostile pages', () => {
    for (const html of ['', '<', '<a href', '<a href="', '<title', '</p></p>', '\0\0\0', '<a href="http://[">']) {
      expect(parse(html).links).toEqual([]);
    }
    // Closing these 1.6 MB of nested tags would take the parser minutes.
    expect(parse(`<a href="x">${'<b>'.repeat(500_000)}<a href="y">`).links).toEqual(['http://docs.test/a/x']);
    const many = Array.from({ length: 20_000 }, (_, i) => `<a href="${i}"></a>`).join('');
    expect(parse(many).links).toHaveLength(10_000);
  });
});
