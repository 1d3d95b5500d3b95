/** Runs before each test file. */
import fc from 'fast-check';
import { afterAll, vi } from 'vitest';

// The next file may run in the same process.
afterAll(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
});

// Property tests have a fixed seed, so that each run tries the same cases.
const given = process.env.FAST_CHECK_SEED || '1';
if (!/^-?\d+$/.test(given)) throw new Error(`FAST_CHECK_SEED is «${given}», but must be an integer, such as 42`);
fc.configureGlobal({ seed: Number(given) });
