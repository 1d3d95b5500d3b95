/** Runs before each test file. */
import * as fc from 'fast-check';
import { afterAll, afterEach, vi } from 'vitest';
import { setKnobs } from '../simulation/world/knobs.ts';

// Spies and knobs last for one test.
afterEach(() => {
  vi.restoreAllMocks();
  setKnobs();
});

// The next file may run in the same process.
afterAll(() => {
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
});

// Property tests have a fixed seed, so that each run tries the same cases.
const given = process.env.FAST_CHECK_SEED || '1';
if (!/^-?\d+$/.test(given)) throw new Error(`FAST_CHECK_SEED is «${given}», but must be an integer, such as 42`);
fc.configureGlobal({ seed: Number(given) });
