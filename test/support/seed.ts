/** Gives property tests a fixed seed, so that each run tries the same cases. `FAST_CHECK_SEED` chooses another. */
import fc from 'fast-check';

const given = process.env.FAST_CHECK_SEED || '1';
if (!/^-?\d+$/.test(given)) throw new Error(`FAST_CHECK_SEED is «${given}», but must be an integer, such as 42`);
fc.configureGlobal({ seed: Number(given) });
