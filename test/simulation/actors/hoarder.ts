import type { SettleRequest } from '../../../src/api/queue.ts';
import { formatLeaseToken } from '../../../src/core/lease-token.ts';
import { Client } from './client.ts';

/** The lease quota of the hoarder's key on one server. `commit-checker.ts` checks it for each topic. */
export const HOARDED_LEASES = 4;
export const HOARDER_KEY = { id: 'e'.repeat(12), share: HOARDED_LEASES / 1_024, limit: 1_024 };

/**
 * An actor with a hostile API key (Q10). It leases as many tasks as it can, and settles none. It also makes calls that
 * are cheap to send and costly to answer.
 */
export class Hoarder extends Client {
  override readonly key = HOARDER_KEY;

  async run(): Promise<void> {
    while (!this.world.quiet) {
      const burst = Array.from({ length: this.random.int(1, 4) }, () => this.#hoard());
      await Promise.all([...burst, this.#settleForgedLeases()]);
      await this.pause(200);
    }
  }

  /**
   * Leases up to 100 tasks. Each call also asks for a made-up topic and a made-up prefix. So the calls differ in
   * `topics`, and servers cannot share work between them.
   */
  async #hoard(): Promise<void> {
    const { random, world } = this;
    const answer = await this.lease({
      topics: [`${random.pick(world.scenario.topics).name[0]}*`, this.#newTopic(), `${this.#newTopic()}/*`],
      ...{ max: 100, maxPerTopic: 100, leaseMs: 2_000, waitMs: random.pick([0, 1_000]) },
      worker: this.name,
    });
    if (answer.kind === 'ok' && answer.value.length > 0) await this.#forgeReport(random.pick(answer.value).leaseId);
  }

  /** Sends a `settle` call with a forged lease id: a copy of `realId` whose random part is replaced. */
  #forgeReport(realId: string): Promise<unknown> {
    const token = this.random.token();
    const leaseId = token + realId.slice(token.length);
    return this.settle(
      this.random.pick<SettleRequest>([
        { ack: [{ leaseId }] },
        { nack: [{ leaseId }] },
        { release: [{ leaseId }] },
        { extend: [{ leaseId, leaseMs: 2_000 }] },
        { progress: [{ leaseId, position: 1 }] },
      ]),
    );
  }

  #settleForgedLeases(): Promise<unknown> {
    const { random, world } = this;
    const ack = [random.pick(world.scenario.topics).name, this.#newTopic()].map((topic) => ({
      leaseId: formatLeaseToken(random.token(), { topic, tier: 5, id: random.int(0, 50) }),
    }));
    return this.settle({ ack });
  }

  #newTopic(): string {
    return `hoarder/${this.world.nextToken()}`;
  }
}
