import { describe, expect, it } from 'vitest';
import { newGet } from '../../crawler-example/fetch.ts';
import { fetchRobots, parseRobots } from '../../crawler-example/robots.ts';
import { send, serve } from './support/web.ts';

const allows = (text: string, path: string): boolean => parseRobots('http://a.org', text).allows(`http://a.org${path}`);

describe('parseRobots', () => {
  it.each<[string, string, boolean]>([
    ['', '/x', true],
    ['User-agent: *\nDisallow: /', '/x', false],
    ['User-agent: *\nDisallow: /', '/robots.txt', true],
    ['User-agent: *\nDisallow:', '/x', true],
    ['User-agent: *\nDisallow: /x', '/xy', false],
    ['User-agent: *\nDisallow: /x', '/y/x', true],
    ['User-agent: *\nDisallow: /*?f[', '/x?f[0]=a', false],
    ['User-agent: *\nDisallow: /*?f%5B', '/x?f[0]=a', false],
    ['User-agent: *\nDisallow: /*?f[', '/x?f%5B0%5D=a', false],
    ['User-agent: *\nDisallow: /*|', '/x?a|b', false],
    ["User-agent: *\nDisallow: /*?q='", "/x?q='a", false],
    ['User-agent: *\nDisallow: /a%2A', '/a*', false],
    ['User-agent: *\nDisallow: /a$b', '/a$b', false],
    // The longest match wins. At equal lengths, Allow wins.
    ['User-agent: *\nDisallow: /x\nAllow: /x/y', '/x/y/z', true],
    ['User-agent: *\nAllow: /x\nDisallow: /x/y', '/x/y/z', false],
    ['User-agent: *\nDisallow: /x\nAllow: /x', '/x', true],
    ['User-agent: *\nDisallow: /*.pdf$', '/a/b.pdf', false],
    ['User-agent: *\nDisallow: /*.pdf$', '/a/b.pdf?x', true],
    ['User-agent: *\nDisallow: /a?b', '/a?b=1', false],
    // The crawler's own group replaces the group `*`.
    ['User-agent: *\nDisallow: /\n\nUser-agent: Ebbmark-Crawler\nDisallow: /x', '/y', true],
    ['User-agent: ebbmark-crawler/1.0 (x)\nDisallow: /', '/y', false],
    ['User-agent: otherbot\nDisallow: /', '/y', true],
    ['User-agent: a\nUser-agent: ebbmark-crawler\nUser-agent: b\nDisallow: /x', '/x', false],
    // Two groups of one name count together.
    ['User-agent: *\nDisallow: /x\n\nUser-agent: b\nDisallow: /\n\nUser-agent: *\nDisallow: /y', '/y', false],
    // Other records don't end a list of user agents.
    ['User-agent: *\nSitemap: http://a.org/s\nNoise: 1\nUser-agent: b\nDisallow: /x', '/x', false],
    ['\uFEFFUser-agent: *\r\nDisallow: /x # all of it\r\n', '/x', false],
    ['user-AGENT : *\rdisallow : /x', '/x', false],
    ['User-agent: *\nDisallow: /%7euser\nDisallow: /ä', '/~user/', false],
    ['User-agent: *\nDisallow: /ä', '/%C3%A4', false],
    ['User-agent: *\nDisallow: /a%2fb', '/a%2Fb', false],
    ['User-agent: *\nDisallow: /a%2fb', '/a/b', true],
    ['Disallow: /', '/x', true],
    ['<!doctype html><p>Disallow: /', '/x', true],
    ['User-agent: *\nDisallow: __proto__\nUser-agent: __proto__\nDisallow: /', '/x', true],
  ])('%j: %s: %s', (text, path, expected) => {
    expect(allows(text, path)).toBe(expected);
  });

  it('reads the delay', () => {
    const delay = (value: string): number | null =>
      parseRobots('http://a.org', `User-agent: *\nCrawl-delay: ${value}`).crawlDelayMs;
    expect(delay('1.5')).toBe(1_500);
    expect([delay('0'), delay('-1'), delay('x'), delay('1e9')]).toEqual([null, null, null, 3_600_000]);
    expect(parseRobots('http://a.org', 'User-agent: b\nCrawl-delay: 9').crawlDelayMs).toBeNull();
  });

  it('fails if its own rules are too costly to evaluate', () => {
    const rules = 'Disallow: /*a*b*c*d*e*f\n'.repeat(10_000);
    expect(() => allows(`User-agent: *\n${rules}`, '/x')).toThrow('rules with wildcards');
    expect(allows(`User-agent: otherbot\n${rules}`, '/x')).toBe(true);
  });

  it('keeps a rule once, however many user agents its group has', () => {
    expect(allows('User-agent: *\n'.repeat(18_000) + 'Disallow: /x\n'.repeat(18_000), '/x')).toBe(false);
  });
});

describe('fetchRobots', () => {
  const get = newGet({ allowPrivate: true });

  it.each([401, 403, 404, 410])('%d means that all is allowed', async (status) => {
    const { origin } = await serve((_, r) => send(r, { status, body: 'User-agent: *\nDisallow: /' }));
    expect((await fetchRobots(get, origin)).text).toBe('');
  });

  it.each([
    [500, 'retry'],
    [503, 'wait'],
    [429, 'pause-host'],
    [0, 'wait'],
  ])('%d means that nothing is allowed for now', async (status, remedy) => {
    const { origin } = await serve((request, r) => (status === 0 ? request.socket.destroy() : send(r, { status })));
    await expect(fetchRobots(get, origin)).rejects.toMatchObject({ remedy });
  });

  it('waits as long as it is asked to', async () => {
    const { origin } = await serve((_, r) => send(r, { status: 503, headers: { 'retry-after': '90' } }));
    await expect(fetchRobots(get, origin)).rejects.toMatchObject({ retryAfterMs: 90_000 });
  });

  it('follows five redirects, and treats a sixth as a missing file', async () => {
    let hops = 5;
    const { origin } = await serve((_, r) =>
      send(r, hops-- > 0 ? { status: 301, headers: { location: '/r' } } : { body: 'rules' }),
    );
    expect((await fetchRobots(get, origin)).text).toBe('rules');
    hops = 6;
    expect((await fetchRobots(get, origin)).text).toBe('');
  });

  it.each(['utf8', 'utf16le'] as const)('reads a file in %s with a byte order mark', async (encoding) => {
    const text = 'User-agent: *\nDisallow: /ä';
    const { origin } = await serve((_, r) => send(r, { body: Buffer.from(`\uFEFF${text}`, encoding) }));
    expect((await fetchRobots(get, origin)).text).toBe(text);
  });

  it('reads the whole lines of the first 500 KiB', async () => {
    const whole = '#'.repeat(500 * 1024 - 12);
    const { origin } = await serve((_, r) => send(r, { body: `${whole}\nDisallow: /private` }));
    expect((await fetchRobots(get, origin)).text).toHaveLength(whole.length);
  });
});
