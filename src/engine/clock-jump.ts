import type { Environment } from '../api/environment.ts';
import { JUMP_MS } from '../core/runtime.ts';
import { StoreUnavailableError } from '../storage/store.ts';

/**
 * Returns a function that throws if the clock has jumped forward since `watchForJump` was called. A command reads the
 * time once, before it loads rows. Without this check, a jump of an hour during the load would make a new task with a
 * delay of ten minutes due at once.
 */
export function watchForJump(env: Pick<Environment, 'now' | 'monotonic'>): () => void {
  const offset = env.now() - env.monotonic();
  return () => {
    if (env.now() - env.monotonic() > offset + JUMP_MS)
      throw new StoreUnavailableError("the server's clock has jumped during this call");
  };
}
