import { gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { parseHtml } from '../../crawler-example/html.ts';
import { readLinks } from '../../crawler-example/links.ts';

const URL_ = 'http://docs.test/a/page.html';
const parse = (html: string | Buffer, headers = {}) =>
  readLinks(URL_, { body: Buffer.from(html as string), headers: { 'content-type': 'text/html', ...headers } });

describe('readLinks', () => {
  it('collects links, each once, normalised, in order', () => {
    const { links } = parse(`
      <a href="b.html">b</a> <a href="b.html#part">b again</a> <A HREF='/c.html?utm_source=x'>c</A>
      <link rel="preconnect" href="/no"><form action="no"></form>
      <a href="mailto:x@y.z"></a><a href="javascript:void 0"></a><a name="no"></a><a href="page.html#self"></a>
      <script>const link = '<a href="no.html">'; document.write('<a href="no' + id + '">')</script><!-- <a href="no.html"> -->
      <a href="i.html?a=1&amp;b=2">entities</a><noscript><a href="j.html"></a></noscript>`);
    expect(links.map((url) => url.replace('http://docs.test', ''))).toEqual([
      '/a/b.html',
      '/c.html',
      '/a/page.html',
      '/a/i.html?a=1&b=2',
      '/a/j.html',
    ]);
  });

  it('takes the last of several content types, as browsers do', () => {
    expect(parse('<a href=x>', { 'content-type': ['text/plain', 'text/html'] }).links).toHaveLength(1);
  });

  it.each([
    '<html><meta name=description content="The <urlset> element"><a href=x>',
    '<!doctype html><script>"<urlset "</script><a href=x>',
    `<p style='background: image-set(url("data:,") 1x, "x" 2x)'>`,
    `<p style='background: image-set("data:," 1x, url("x") 2x)'>`,
    '<urlset><url><loc >x</loc></url></urlset>',
    '<area href=x>',
    '<frameset><frame src=x></frameset>',
    '<iframe src=x></iframe>',
    '<link rel=stylesheet href=x>',
    '<script src=x></script>',
    `<script><!--\ndocument.write('<a href="x">Menu</a>') //--></script>`,
    String.raw`<script>document.writeln("<script src=\"\/a\/x\"><\/script>")</script>`,
    String.raw`<script>document.write('\x3Cscr' + "ipt\nsrc=\u0078>")</script>`,
    '<script>document.write(`<a href=x>` + title + "<a href=")</script>',
    '<script src=x>',
    '<img src=" x ">',
    '<picture><source srcset="x 2x,x 640w, x"></picture>',
    '<video poster=x></video>',
    '<object data=x></object>',
    '<body background=x>',
    '<img lowsrc=x>',
    '<svg><image href="x"/></svg>',
    '<svg><use xlink:href="x#icon"/></svg>',
    '<svg><path marker-end="url(x#arrow)"/></svg>',
    '<svg cursor="url(x), auto"></svg>',
    '<link rel=preload imagesrcset="x 2x">',
    '<link rel=preload srcset="" imagesrcset="x 2x">',
    `<p style='background: image-set("x" type("image/avif"), "x" 2x)'>`,
    '<p style="background: URL( x )">',
    String.raw`<p style="background: url(\2f a\00002fx), url('\2f a\/x')">`,
    String.raw`<style>a{content:"\""}b{background:url(x)}</style>`,
    String.raw`<style>a{content:'\'url(no)\\'}b{background:url(x)}</style>`,
    String.raw`<style>.it\'s,.a\/*{background:url(x)}</style>`,
    String.raw`<style>a{background:url(data:,\'\)\ffffff),url(x)}</style>`,
    '<style>/* no end</style><style>a{background:url(x)}</style>',
    '<!-- a comment --!><a href=x>',
    '<script></script/><a href=x>',
    '<script></script/ ><a href=x>',
    '<script src="x"/><a href=x>',
    '<!><a href=x href=no>',
    '<textarea>&lt;a href=no></textarea><a href=x>',
    '<svg><title>no end</svg><a href=x>',
    '<title>no end<a href=x>',
    '<iframe><!--</iframe><a href=x>',
    '<noframes><a href=x></noframes>',
    '<svg><feImage href="x"/></svg>',
    '<style>@import/**/"x"</style>',
    '<style>@import "x"; /* url(no) */ a { content: "url(no)" }</style>',
    `<meta http-equiv=Refresh content="0; URL='x'">`,
    '<meta http-equiv=refresh content="30"><meta http-equiv=refresh content="1,x">',
  ])('follows %s', (html) => {
    expect(parse(html).links).toEqual(['http://docs.test/a/x']);
  });

  it('follows style sheets and the Refresh header', () => {
    const css = `@import url("1"); @import '2'; a { b: url(3), url(data:,x), url('') }`;
    const { links } = parse(css, { 'content-type': 'text/css', refresh: '0;url=0' });
    expect(links).toEqual(['0', '1', '2', '3'].map((name) => `http://docs.test/a/${name}`));
  });

  it.each(['urlset', 'sitemapindex'])('reads a sitemap with the root %s, also a compressed one', (root) => {
    const entries = '<loc> /1?a&amp;b </loc><image:loc>/no</image:loc><loc><![CDATA[/2?a&amp]]></loc>';
    const xml = Buffer.from(`<?xml version="1.0"?><${root} xmlns="x">${entries}</${root}>`);
    const expected = { isSitemap: true, links: ['http://docs.test/1?a&b', 'http://docs.test/2?a&amp'] };
    expect(parse(xml, { 'content-type': 'text/plain' })).toMatchObject(expected);
    expect(readLinks('http://docs.test/map?page=1', { headers: {}, body: gzipSync(xml) })).toMatchObject(expected);
  });

  it.each([
    ['a prefix', '<s:urlset xmlns:s="x"><s:loc>/1</s:loc></s:urlset>', true],
    ['a prefix only for its root', '<s:urlset xmlns:s="x" xmlns="x"><loc>/1</loc></s:urlset>', true],
    ['a long comment', `<!-- ${'licence '.repeat(500)} --><urlset><loc>/1</loc></urlset>`, true],
    ['much white space', `<?xml version="1.0"?>${' '.repeat(2_000)}<urlset><loc>/1</loc></urlset>`, true],
    ['comments', '<urlset><!-- <loc>/no</loc> --><loc><!-- new -->/<![CDATA[1]]></loc></urlset>', true],
    ['lines', '\uFEFFhttp://docs.test/1\r\n\r\n', false],
    ['RSS', '<rss version="2.0"><item><link>/1</link></item></rss>', false],
    ['Atom', '<feed><entry><link href="/1"/></entry></feed>', false],
  ])('reads a sitemap with %s', (_, text, isRecognised) => {
    const answer = { headers: { 'content-type': 'text/plain' }, body: Buffer.from(text) };
    expect(readLinks(URL_, answer, true)).toMatchObject({ isSitemap: true, links: ['http://docs.test/1'] });
    expect(readLinks(URL_, answer).isSitemap).toBe(isRecognised);
  });

  it.each([
    ['googlebot: noindex, nofollow', 1],
    ['max-snippet: 20, nofollow', 0],
    ['googlebot: noindex, ebbmark-crawler: nofollow', 0],
  ])('X-Robots-Tag: %s leaves %d links', (header, count) => {
    expect(parse('<a href="b"></a>', { 'x-robots-tag': header }).links).toHaveLength(count);
  });

  it.each([
    Buffer.from('<rss><item><link>/1</link></item><item><li'),
    Buffer.from('<feed><entry><link href="/1"/></entry><en'),
    gzipSync('http://docs.test/1\n').subarray(0, -4),
  ])('follows the links of a cut sitemap, and reports it: %#', (body) => {
    expect(readLinks(URL_, { headers: {}, body }, true)).toMatchObject({
      links: ['http://docs.test/1'],
      error: 'the sitemap ends too early',
    });
  });

  it('bounds the cost of long hosts, and the size of all links', () => {
    const many = (count: number, href: (at: number) => string): string =>
      Array.from({ length: count }, (_, at) => `<a href="${href(at)}"></a>`).join('');
    const host = String.fromCodePoint(...Array.from({ length: 8_000 }, (_, at) => 0x4e00 + at));
    expect(parse(many(500, (at) => `//${host}${at}`))).toMatchObject({ links: [], error: null });
    expect(parse(`<base href="/${'x'.repeat(2_000)}/">${many(9_000, String)}`).error).toContain('bytes of links');
  });

  it('does not unpack a compressed file that is no sitemap', () => {
    const body = Buffer.concat(Array(51).fill(gzipSync(Buffer.alloc(1024 * 1024, '<a>'))));
    expect(readLinks('http://docs.test/dump.xml.gz', { headers: {}, body })).toMatchObject({ links: [], error: null });
  });

  it('takes a response without a type as HTML, if it begins with a tag or has a link', () => {
    const linksOf = (text: string) => parse(text, { 'content-type': undefined }).links;
    for (const html of ['\n<img src=x>', 'Warning: text <a href=x>'])
      expect(linksOf(html)).toEqual(['http://docs.test/a/x']);
    expect(linksOf('text <img src=x>')).toEqual([]);
  });

  it('leaves out what rel=nofollow marks', () => {
    expect(parse('<a rel="nofollow" href="b"></a><a rel="noopener NoFollow" href="c"></a>').links).toEqual([]);
  });

  it.each([
    ['<meta name="robots" content="nofollow">', false, true],
    ['<meta name="ROBOTS" content="NONE">', true, true],
    ['<meta name="ebbmark-crawler" content="noindex">', true, false],
    ['<meta name="robots" content="max-image-preview:none, max-snippet:none">', false, false],
    ['<meta name="robots" content="max-image-preview=none, max-snippet=none">', false, false],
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
      expect(parse('<title>t</title><a href="b"></a>', headers)).toMatchObject({ title: null, links: [] });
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
    expect(title(Buffer.from('\uFEFF<title>ä</title>', 'utf16le'), 'utf-8')).toBe('ä');
    expect(title(latin1, 'iso-8859-1')).toBe('ä');
    expect(title(Buffer.concat([Buffer.from('<meta charset="windows-1252">'), latin1]))).toBe('ä');
    expect(title(Buffer.from('<title>ä</title>'), 'no-such-charset')).toBe('ä');
    expect(title(latin1)).toBe('ä');
    expect(title(Buffer.from('<meta charset=utf-16><title>ä</title>'))).toBe('ä');
  });

  it.each([
    '<meta charset=Shift_JIS>',
    '<?xml version="1.0" encoding="Shift_JIS"?>',
    '<!-- <meta charset=utf-8> --><script charset=utf-8></script><meta content="text/html; charset=x-sjis">',
    `<title>${'long '.repeat(500)}</title><meta charset=Shift_JIS>`,
  ])('encodes a query as its page, and a path as UTF-8: %#', (head) => {
    const japan = '\x93\xfa\x96\x7b';
    const html = `${head}<a href="/${japan}?q=${japan}&amp;r=%41&#128512;\n #${japan}"></a><a href=" ?a=1\n ">`;
    expect(parse(Buffer.from(html, 'latin1')).links).toEqual([
      'http://docs.test/%E6%97%A5%E6%9C%AC?q=%93%FA%96{&r=A%26%23128512%3B%20',
      `${URL_}?a=1`,
    ]);
  });

  it('encodes the queries of windows-1252 and of a style sheet, and those of UTF-16 as UTF-8', () => {
    const css = Buffer.from('@charset "euc-jp"; a { b: url(?\xc6\xfc) }', 'latin1');
    expect(parse(css, { 'content-type': 'text/css' }).links).toEqual([`${URL_}?%C6%FC`]);
    expect(parse(Buffer.from('<a href="?\x80\xe4">', 'latin1')).links).toEqual([`${URL_}?%80%E4`]);
    expect(parse(Buffer.from('\uFEFF<a href="?ä">', 'utf16le')).links).toEqual([`${URL_}?%C3%A4`]);
  });

  it('finds links in srcdoc, and after CDATA without an end', () => {
    expect(parse(`<iframe srcdoc="<img src='/a'>"></iframe><![CDATA[ x ><a href="/b">`).links).toEqual([
      'http://docs.test/a',
      'http://docs.test/b',
    ]);
  });

  it.each([
    ['a style sheet with a hint', '<link rel="preconnect stylesheet" href="/a">', {}],
    ['a page with a second, broken type', '<a href=/a>', { 'content-type': ['text/html', 'charset=utf-8'] }],
    ['an applet', '<applet code="/a">', {}],
    ['a refresh without a delay', '<meta http-equiv=refresh content=";url=/a">', {}],
    [
      'a page that only another crawler must not follow',
      '<a href=/a>',
      { 'x-robots-tag': 'noarchive, googlebot: nofollow' },
    ],
  ])('finds the link of %s', (_, html, headers) => {
    expect(parse(html, { 'content-type': 'text/html', ...headers }).links).toEqual(['http://docs.test/a']);
  });

  it.each([
    ['a.css', 'text/plain', 'p { background: url(/a) }', 1],
    ['a', 'application/xml', '<html xmlns="http://www.w3.org/1999/xhtml"><a href="/a"/></html>', 1],
    ['style.php', 'text/html', 'p { background: url(/a) }', 1],
    ['style?v=1', 'application/octet-stream', 'p { background: url(/a) }', 1],
    ['notes.txt', 'text/plain', 'p { background: url(/a) }', 0],
    ['a', 'text/html', '<svg><rect fill="url(/a#b)" mask="url(/b#c)"/></svg>', 2],
    ['a', 'text/html', '<svg><style>a{}</svg><a href="/a">', 1],
    ['a', 'text/xml', '<?xml version="1.0"?>\n<?xml-stylesheet type="text/css" href="/a"?><b/>', 1],
    ['a', 'text/html', `Warning: {a: 1}${' '.repeat(20_000)}<a href="/a">a</a>`, 1],
    ['a', 'text/html', '<textarea><urlset></urlset></textarea><a href="/a">', 1],
    ['a', 'text/plain, text/html', '<a href="/a">', 1],
    ['a', 'unknown/unknown', '<a href="/a">', 1],
    ['a', '*/*', '<a href="/a">', 1],
    ['a.js', 'text/javascript', 'write("<urlset >")', 0],
  ])('reads %s with the type %s', (name, type, text, count) => {
    const found = readLinks(`http://docs.test/${name}`, { headers: { 'content-type': type }, body: Buffer.from(text) });
    expect([found.links.length, found.error]).toEqual([count, null]);
  });

  it('follows the resources of a Link header', () => {
    const link = '<a.css>; rel=stylesheet, <//cdn.test>; rel=preconnect, </b.js>; as=script; rel="modulepreload"';
    const { links } = readLinks('http://docs.test/', { headers: { link }, body: Buffer.from('<base href="/x/">') });
    expect(links).toEqual(['http://docs.test/a.css', 'http://docs.test/b.js']);
  });

  it('ends the target of a refresh only at the quote that began it', () => {
    expect(parse(`<meta http-equiv=refresh content="0;url=/it's">`).links).toEqual(["http://docs.test/it's"]);
  });

  it('reports a cut sitemap, and a page that takes too long to parse', () => {
    expect(parse('<urlset><url><loc>/a</loc></url><url><lo').error).toBe('the sitemap ends too early');
    expect(parse('<urlset xmlns="x"/>').error).toBeNull();
    expect(parseHtml('<p><svg></p>'.repeat(1_000_000), [], 50).error).toBe('parsing took more than 50 ms');
  });

  it('reports too many links, also if some of them come to nothing, and counts no fragments', () => {
    const many = (link: (at: number) => string): string => Array.from({ length: 50_100 }, (_, at) => link(at)).join('');
    const error = 'more than 50000 links';
    expect(parse(`<img src="${'x'.repeat(9_000)}">${many((at) => `<a href=${at}>`)}`).error).toBe(error);
    const css = String.raw`url(\78) url(x) ${many((at) => `url(${at})`)}`;
    expect(parse(css, { 'content-type': 'text/css' }).error).toBe(error);
    expect(parse(`${many((at) => `<a href=#${at}>`)}<a href=/x>`)).toMatchObject({
      links: [URL_, 'http://docs.test/x'],
      error: null,
    });
  });

  it('searches only the beginning of a huge document', () => {
    const css = `a{background:url(/a)} b{background:image-set(${'""'.repeat(24_500_000)}`;
    expect(parse(css, { 'content-type': 'text/css' })).toMatchObject({
      links: ['http://docs.test/a'],
      error: expect.stringContaining('only its first'),
    });
  });

  it('survives malformed and hostile pages', () => {
    for (const html of ['', '<', '<a href', '<a href="', '<title', '</p></p>', '\0\0\0', '<a href="http://[">']) {
      expect(parse(html).links).toEqual([]);
    }
    // A parser with a stack of open elements would take minutes for these.
    for (const tags of [
      '<b>'.repeat(500_000),
      '<b>'.repeat(5_000) + '</i>'.repeat(1_000_000),
      '<dd><p>'.repeat(9_000),
    ]) {
      expect(parse(`${tags}<a href="x">`)).toMatchObject({ links: ['http://docs.test/a/x'], error: null });
    }
    expect(parse(`<iframe srcdoc="${'<b>'.repeat(6_000)}<a href=x>"></iframe>`).links).toEqual([
      'http://docs.test/a/x',
    ]);
    expect(parse('<noframes>'.repeat(50_000)).error).toBeNull();
    expect(parse(`${'<noframes>'.repeat(5)}<a href=x>`).error).toBe('more than 4 levels of HTML inside HTML');
    const attributes = Array.from({ length: 200_000 }, (_, i) => `a${i}=1`).join(' ');
    expect(parse(`<a ${attributes} href=x href=y>`).links).toEqual(['http://docs.test/a/x']);
    const many = parse(Array.from({ length: 50_001 }, (_, i) => `<a href="${i}"></a>`).join(''));
    expect([many.links.length, many.error]).toEqual([50_000, 'more than 50000 links']);
    // A regular expression that backtracks would never get through these.
    const ofCss = ['/*', 'image-set(', 'image-set(url( ', 'type(', 'url(', 'url( ', '\\', 'url(\\2f ', '@import '];
    const ofAttributes = [' ', ',', 'x,', '1', '"'];
    const ofMarkup = ['<!--', '<loc>', '<loc><![CDATA[', 'document.write("'];
    for (const unit of [...ofCss, ...ofAttributes, ...ofMarkup]) {
      const text = unit.repeat(100_000);
      const html = `<img srcset='${text}' style='${text}'><meta http-equiv=refresh content='${text}'><script>${text}`;
      for (const body of [html, `<urlset>${text}</urlset>`]) expect(parse(body).error).toBeNull();
    }
  });
});

it('reads a location with attributes, and reports a named sitemap that it cannot read', () => {
  const xml = '<urlset><url><loc xmlns="">http://docs.test/b</loc></url></urlset>';
  const read = (body: Buffer) => readLinks(URL_, { headers: { 'content-type': 'text/xml' }, body }, true);
  expect(read(Buffer.from(xml))).toMatchObject({ links: ['http://docs.test/b'], error: null });
  expect(read(Buffer.from(xml, 'utf16le')).error).toBe('not a sitemap in UTF-8');
  expect(read(Buffer.alloc(0)).error).toBeNull();
});

it.each(['file-type(2).png', 'type(1).png'])('keeps type(…) in the name of the file %s', (name) => {
  const { links } = parse(`a { b: url("${name}") }`, { 'content-type': 'text/css' });
  expect(links).toEqual([`http://docs.test/a/${name}`]);
});
