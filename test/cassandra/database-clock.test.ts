import { setImmediate } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { DatabaseClock } from '../../src/storage/cassandra/database-clock.ts';

/** A database clock whose monotonic time and node times the test controls. */
function clockOf() {
  const world = { ours: 1_000, suspendedMs: 0, nodes: [1_700_000_000_000], spreads: [] as object[], tookMs: 0 };
  const clock = new DatabaseClock(
    async () => world.nodes.map((theirs) => ({ theirs, sentAt: world.ours, answeredAt: world.ours + world.tookMs })),
    { monotonic: () => world.ours, wall: () => world.ours + world.suspendedMs, timer: () => () => {} },
    { warn: (fields) => world.spreads.push(fields) },
  );
  const pass = async (ms: number, jumpMs = 0) => {
    world.ours += ms;
    world.nodes = world.nodes.map((theirs) => theirs + ms + jumpMs);
    await clock.measure();
  };
  return { clock, world, pass };
}

describe("the database's clock", () => {
  it.each([
    ['a suspension', 600_000],
    ["a jump of the machine's clock", 0],
  ])('vouches for no time between %s and its next sync', async (_, passedMs) => {
    const { clock, world } = clockOf();
    await clock.start();
    expect(clock.vouch()).toBe(true);
    world.suspendedMs = 600_000;
    world.nodes = [1_700_000_000_000 + passedMs];
    expect([clock.vouch(), clock.vouch()]).toEqual([false, false]);
    await setImmediate();
    expect([clock.vouch(), clock.vouch(), clock.now()]).toEqual([false, true, 1_700_000_000_000 + passedMs]);
  });

  it('vouches for no time after a suspension while no node is up', async () => {
    const { clock, world } = clockOf();
    await clock.start();
    Object.assign(world, { suspendedMs: 600_000, nodes: [] });
    for (let count = 0; count < 5; count++) expect(await setImmediate(clock.vouch())).toBe(false);
  });

  it('is unsure until it was measured', async () => {
    const { clock } = clockOf();
    expect(clock.isSure).toBe(false);
    await clock.measure();
    expect(clock.isSure).toBe(true);
    expect(clock.now()).toBe(1_700_000_000_000);
  });

  it('advances by the monotonic clock, and is stale without measurements for a minute', async () => {
    const { clock, world } = clockOf();
    await clock.measure();
    world.ours += 59_000;
    expect(clock.now()).toBe(1_700_000_059_000);
    expect(clock.isSure).toBe(true);
    world.ours += 2_000;
    expect(clock.isSure).toBe(false);
  });

  it('follows small corrections, and never goes back', async () => {
    const { clock, pass } = clockOf();
    await clock.measure();
    const before = clock.now();
    await pass(10, -500);
    expect(clock.now()).toBe(before + 5);
    await pass(1_000);
    expect(clock.now()).toBe(before + 510);
  });

  it('is not moved by a slow answer', async () => {
    const { clock, world, pass } = clockOf();
    await clock.measure();
    world.tookMs = 3_500;
    await pass(1_000);
    expect([clock.isSure, clock.now()]).toEqual([true, 1_700_000_001_000]);
  });

  it('accepts a jump only after three measurements that agree', async () => {
    const { clock, pass } = clockOf();
    await clock.measure();
    await pass(1_000, 60_000);
    expect([clock.isSure, clock.now()]).toEqual([false, 1_700_000_001_000]);
    await pass(1_000);
    expect(clock.isSure).toBe(false);
    await pass(1_000);
    expect([clock.isSure, clock.now()]).toEqual([true, 1_700_000_063_000]);
  });

  it.each([
    ['behind', 60_000, [false, false, false, true]],
    ['ahead', -60_000, [true, true, true, true]],
  ])('vouches for its times unless they are behind: measured as %s', async (_, jumpMs, expected) => {
    const { clock, pass } = clockOf();
    await clock.measure();
    const answers: boolean[] = [];
    for (const ms of [jumpMs, 0, 0, 0]) answers.push(await pass(1_000, ms).then(() => clock.vouch()));
    expect(answers).toEqual(expected);
  });

  it('ignores a single outlier', async () => {
    const { clock, pass } = clockOf();
    await clock.measure();
    await pass(1_000, 60_000);
    await pass(1_000, -60_000);
    expect([clock.isSure, clock.now()]).toEqual([true, 1_700_000_002_000]);
  });

  it('uses the median node, and reports a large spread', async () => {
    const { clock, world } = clockOf();
    world.nodes = [1_700_000_000_000, 1_700_000_000_100, 1_700_000_090_000];
    await clock.measure();
    expect(clock.now()).toBe(1_700_000_000_100);
    expect(world.spreads).toEqual([{ spreadMs: 90_000 }]);
  });
});
