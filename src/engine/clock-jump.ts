import type { Environment } from '../api/environment.ts';
import { JUMP_MS } from '../core/runtime.ts';
import { StoreUnavailableError } from '../storage/store.ts';

/**
 * Returns a check that throws if the clock has jumped forward since this call. A command reads the time once, before it
 * loads rows. If the clock then jumps by an hour, a task with a delay of ten minutes would be due at once.
 */
export function watchForJump(env: Pick<Environment, 'now' | 'monotonic'>): () => void {
  const offset = env.now() - env.monotonic();
  return () => {
    if (env.now() - env.monotonic() > offset + JUMP_MS)
      throw new StoreUnavailableError("the server's clock has jumped during this call");
  };
}
