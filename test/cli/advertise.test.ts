import { expect, test } from 'vitest';
import { advertisedUrl } from '../../src/cli/server/advertise.ts';

const lo = [{ address: '127.0.0.1', family: 'IPv4', internal: true }] as const;
const v4 = [{ address: '10.0.1.1', family: 'IPv4', internal: false }] as const;
const v6 = ['fe80::1', 'fd00::7'].map((address) => ({ address, family: 'IPv6', internal: false }) as const);

test.each([
  ['0.0.0.0', 'http://127.0.0.1:8080', { lo, v6, v4 }, 'http://10.0.1.1:8080'],
  ['0.0.0.0', 'https://127.0.0.1:443', { lo, v4 }, 'https://10.0.1.1'],
  ['0.0.0.0', 'http://127.0.0.1:8080', { lo, v6 }, 'http://127.0.0.1:8080'],
  ['::', 'http://[::]:8080', { lo, v6, v4 }, 'http://10.0.1.1:8080'],
  ['::', 'http://[::]:8080', { lo, v6 }, 'http://[fd00::7]:8080'],
  ['127.0.0.1', 'http://127.0.0.1:8080', { lo, v4 }, 'http://127.0.0.1:8080'],
])('a server on %s (%s) tells other servers an address that they reach', (host, url, interfaces, expected) => {
  expect(advertisedUrl(host, url, interfaces)).toBe(expected);
});
