import { decodeTime, isValid } from 'ulid';
import { describe, expect, it } from 'vitest';
import { steadyClock, systemEnvironment } from '../../src/api/environment.ts';

describe('a token', () => {
  it('is 128 bits in base64url, and never looks like a command-line option', () => {
    const { token } = systemEnvironment();
    const tokens = Array.from({ length: 2_000 }, token);
    for (const one of tokens) expect(one).toMatch(/^\w[\w-]{21}$/);
    expect(new Set(tokens).size).toBe(2_000);
  });
});

it('ids are ULIDs that rise, also within a millisecond and if the time goes back', () => {
  const { ulid } = systemEnvironment();
  const ids = [...Array.from({ length: 2_000 }, () => ulid(1_000)), ulid(999), ulid(1_001)];
  expect(ids.every(isValid)).toBe(true);
  expect([...new Set(ids)].sort()).toEqual(ids);
  expect([ids[0]!, ids.at(-1)!].map(decodeTime)).toEqual([1_000, 1_001]);
});

describe('the steady clock', () => {
  const at = { wall: 1_000_000, monotonic: 0, suspended: 0 };
  const clock = () => {
    Object.assign(at, { wall: 1_000_000, monotonic: 0, suspended: 0 });
    return steadyClock(
      () => at.wall,
      () => at.monotonic,
      () => at.monotonic + at.suspended,
    );
  };
  const pass = (ms: number): void => {
    at.wall += ms;
    at.monotonic += ms;
  };

  it('follows the machine’s clock', () => {
    const now = clock();
    expect(now()).toBe(1_000_000);
    pass(5_000);
    expect(now()).toBe(1_005_000);
  });

  it('follows each suspension at once, but not a later jump of the same size', () => {
    const now = clock();
    for (const expected of [1_600_000, 2_200_000]) {
      at.suspended += 600_000;
      at.wall += 600_000;
      expect(now()).toBe(expected);
    }
    at.wall += 600_000;
    expect(now()).toBe(2_200_000);
  });

  it('follows a suspension at once while it still distrusts a jump', () => {
    const now = clock();
    at.wall += 60_000;
    expect(now()).toBe(1_000_000);
    at.suspended += 600_000;
    at.wall += 600_000;
    expect(now()).toBe(1_600_000);
  });

  it('never goes back', () => {
    const now = clock();
    now();
    at.wall -= 1_000;
    expect(now()).toBeGreaterThanOrEqual(1_000_000);
    pass(500);
    expect(now()).toBeGreaterThanOrEqual(1_000_000);
  });

  it('goes on at half speed after the machine’s clock was set back, until they agree', () => {
    const now = clock();
    now();
    at.wall -= 3_600_000;
    now();
    pass(11_000);
    const before = now();
    pass(60_000);
    expect(now()).toBe(before + 30_000);
    pass(7_200_000);
    expect(now()).toBe(at.wall);
  });

  it('follows a jump only once it has lasted', () => {
    const now = clock();
    now();
    at.wall += 3_600_000;
    pass(1_000);
    expect(now()).toBeCloseTo(1_001_000, -2);
    at.wall -= 3_600_000;
    pass(1_000);
    expect(now()).toBeCloseTo(1_002_000, -2);
    at.wall += 3_600_000;
    pass(1);
    now();
    pass(11_000);
    now();
    expect(now()).toBe(at.wall);
  });
});
