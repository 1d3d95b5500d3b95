import { Agent, request } from 'undici';
import { describe, expect, it } from 'vitest';
import { addressFault, guardedConnector } from '../../crawler-example/address-guard.ts';
import { newGet } from '../../crawler-example/fetch.ts';
import { serve, site } from './support/web.ts';

describe('addressFault', () => {
  it.each([
    '8.8.8.8',
    '93.184.216.34',
    '2606:4700::1111',
    '2a00:1450:4001::1',
    '::ffff:8.8.8.8',
    '::ffff:808:808',
    '64:ff9b::808:808',
  ])('%s is public', (address) => {
    expect(addressFault(address)).toBeNull();
  });

  it.each([
    ['0.0.0.0', 'unspecified'],
    ['0.1.2.3', 'unspecified'],
    ['10.0.0.1', 'private'],
    ['100.64.0.1', 'carrierGradeNat'],
    ['127.0.0.1', 'loopback'],
    ['127.255.255.254', 'loopback'],
    ['169.254.169.254', 'linkLocal'],
    ['172.16.0.1', 'private'],
    ['172.31.255.255', 'private'],
    ['192.0.0.1', 'reserved'],
    ['192.0.2.1', 'reserved'],
    ['192.168.1.1', 'private'],
    ['198.18.0.1', 'reserved'],
    ['203.0.113.1', 'reserved'],
    ['224.0.0.1', 'multicast'],
    ['240.0.0.1', 'reserved'],
    ['255.255.255.255', 'broadcast'],
    ['::', 'unspecified'],
    ['::1', 'loopback'],
    ['::7f00:1', 'unassigned'],
    ['::ffff:127.0.0.1', 'loopback'],
    ['::ffff:7f00:1', 'loopback'],
    ['::ffff:a9fe:a9fe', 'linkLocal'],
    ['::ffff:10.0.0.1', 'private'],
    ['::ffff:0:127.0.0.1', 'rfc6145'],
    ['64:ff9b::7f00:1', 'loopback'],
    ['64:ff9b::a9fe:a9fe', 'linkLocal'],
    ['64:ff9b:1::808:808', 'rfc6052'],
    ['2002:7f00:1::', '6to4'],
    ['2001:0:1::', 'teredo'],
    ['2001:db8::1', 'reserved'],
    ['fc00::1', 'uniqueLocal'],
    ['fd12:3456::1', 'uniqueLocal'],
    ['fe80::1', 'linkLocal'],
    ['fe80::1%eth0', 'linkLocal'],
    ['fec0::1', 'deprecatedSiteLocal'],
    ['ff02::1', 'multicast'],
    ['4000::1', 'unassigned'],
    ['not an address', 'unreadable'],
    ['', 'unreadable'],
  ])('%s is %s', (address, range) => {
    expect(addressFault(address)).toBe(range);
  });
});

describe('a guarded fetch', () => {
  it.each([
    '127.0.0.1',
    '127.1',
    '2130706433',
    '0x7f000001',
    '0177.0.0.1',
    '[::ffff:127.0.0.1]',
    '[::1]',
    '0.0.0.0',
    '[::]',
    'localhost',
  ])('does not reach %s', async (host) => {
    const { port, asked } = await serve(site({}));
    for (const scheme of ['http', 'https']) {
      await expect(newGet({})(`${scheme}://${host}:${port}/`)).rejects.toMatchObject({ remedy: 'none' });
    }
    expect(asked).toEqual([]);
  });

  it('checks all addresses of a name, anew for each connection', async () => {
    const { port, asked } = await serve(site({}));
    const answers = [['93.184.216.34', '127.0.0.1'], ['127.0.0.2']];
    const connect = guardedConnector(false, async () => answers.shift()!.map((address) => ({ address, family: 4 })));
    const dispatcher = new Agent({ connect });
    await expect(request(`http://a.test:${port}/`, { dispatcher })).rejects.toThrow('127.0.0.1 is loopback');
    await expect(request(`http://a.test:${port}/`, { dispatcher })).rejects.toThrow('127.0.0.2 is loopback');
    expect(asked).toEqual([]);
  });

  it('reports a failed lookup', async () => {
    const dispatcher = new Agent({ connect: guardedConnector(false, () => Promise.reject(new Error('ENOTFOUND'))) });
    await expect(request('http://a.test/', { dispatcher })).rejects.toThrow('ENOTFOUND');
  });
});
