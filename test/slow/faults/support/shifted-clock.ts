/**
 * Preload this file into a server to simulate a wrong system clock. Each SIGUSR2 sets the offset of `Date.now` to the
 * next number in TEST_CLOCK_SHIFTS_MS. The monotonic clock is not affected.
 */
const shifts = (process.env.TEST_CLOCK_SHIFTS_MS ?? '').split(',').map(Number);
const systemNow = Date.now;
let shiftMs = 0;

Date.now = () => systemNow() + shiftMs;
process.on('SIGUSR2', () => {
  shiftMs = shifts.shift() ?? shiftMs;
});
