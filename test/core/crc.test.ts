import { expect, test } from 'vitest';
import { extendCrc } from '../../src/core/crc.ts';

test('empty data leaves a checksum as it is', () => {
  expect(extendCrc(17, new Uint8Array(new ArrayBuffer(0)))).toBe(17);
});
