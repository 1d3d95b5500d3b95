import { randomUUID } from 'node:crypto';
import type { Runtime } from '../../../core/runtime.ts';

/** The runtime of a real process. A store on a real database uses it even if its queue has a virtual clock. */
export const systemRuntime: Runtime = {
  monotonic: () => performance.now(),
  wall: () => Date.now(),
  random: Math.random,
  token: randomUUID,
  timer: (ms, call) => {
    const timer = setTimeout(call, ms);
    return () => clearTimeout(timer);
  },
  soon: setImmediate,
};
