/** A child process that prepares attacks, or runs them until it is stopped. */
import { setTimeout as wait } from 'node:timers/promises';
import { ATTACKS, type Attack, Attacker } from '../support/attacks.ts';
import { answerRequests } from './child.ts';

export interface AttackRequest {
  readonly phase: 'prepare' | 'attack';
  readonly attacks: readonly string[];
  readonly origin: string;
  readonly key: string;
}

answerRequests<AttackRequest, null>(async ({ phase, attacks, origin, key }) => {
  const evil = new Attacker(origin, key);
  for (const name of attacks) {
    if (phase === 'prepare') await ATTACKS[name]!.prepare?.(evil);
    else start(evil, ATTACKS[name]!);
  }
  return null;
});

function start(evil: Attacker, { callers, call }: Attack): void {
  let count = 0;
  const repeat = async (afterMs: number) => {
    await wait(afterMs);
    for (;;) await call(evil, count++).catch(() => wait(100));
  };
  for (let caller = 0; caller < callers; caller++) void repeat(10 * caller);
}
