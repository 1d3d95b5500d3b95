import { crc32 } from 'node:zlib';

/** Continues a CRC-32 with more data. For an empty buffer, Node's own `crc32` can return 0 instead of `crc`. */
export const extendCrc = (crc: number, data: string | Uint8Array): number =>
  data.length === 0 ? crc : crc32(data, crc);
