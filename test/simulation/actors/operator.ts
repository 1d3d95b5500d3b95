import { drawLimits, prefixOf } from '../scenario.ts';
import { Client } from './client.ts';

/** An actor that makes random admin calls: it reads, cancels, reschedules, redrives, pauses, blocks and purges. */
export class Operator extends Client {
  async run(): Promise<void> {
    while (!this.world.quiet) {
      await this.pause(150);
      await this.#act();
    }
  }

  async #act(): Promise<void> {
    const { random } = this;
    const topic = random.pick(this.world.scenario.topics).name;
    const known = this.world.enqueued.length > 0 ? random.pick(this.world.enqueued.slice(-60)) : null;
    const action = random.weighted({
      cursors: 8,
      counts: 5,
      list: 4,
      drained: 5,
      cancel: 12,
      endAttempt: 5,
      reschedule: 10,
      task: 8,
      redrive: 6,
      pause: 3,
      limits: this.world.scenario.limits ? 4 : 0,
      block: this.world.scenario.limits ? 3 : 0,
      why: this.world.scenario.limits ? 20 : 0,
      purge: 1,
    });
    switch (action) {
      case 'cursors':
        await this.cursors(topic);
        return;
      case 'counts':
        await this.counts(topic);
        return;
      case 'list': {
        const state = random.pick(['ready', 'delayed', 'leased', 'done', 'dead', 'expired', 'cancelled'] as const);
        await this.list(topic, state);
        return;
      }
      case 'drained': {
        const timeoutMs = random.pick([0, 200, 2000]);
        await this.drained(this.#topicOrPrefix(topic), timeoutMs);
        return;
      }
      case 'cancel':
        if (known !== null) await this.call('cancel', known, (queue) => queue.cancel(known.topic, known.id));
        return;
      case 'endAttempt':
        if (known !== null) await this.call('endAttempt', known, (queue) => queue.endAttempt(known.topic, known.id));
        return;
      case 'task':
        if (known !== null) await this.task(known.topic, known.id);
        return;
      case 'reschedule': {
        if (known === null) return;
        const { bands } = this.world.scenario.topics.find(({ name }) => name === known.topic)!.patch;
        const change = {
          ...(random.chance(0.6)
            ? { priority: bands ? random.pick([1, 50, 500]) : random.pick(this.world.scenario.priorities) }
            : {}),
          ...(random.chance(0.6) ? { delayMs: random.pick([0, 50, 300, 1000]) } : {}),
        };
        await this.call('reschedule', { ...known, change }, (queue) => queue.reschedule(known.topic, known.id, change));
        return;
      }
      case 'redrive': {
        const request =
          known !== null && known.topic === topic && random.chance(0.5)
            ? { ids: [known.id] }
            : random.chance(0.5)
              ? {}
              : { limit: 2 };
        const target = 'ids' in request ? topic : this.#topicOrPrefix(topic);
        await this.call('redrive', { topic: target, request }, (queue) => queue.redrive(target, request));
        return;
      }
      case 'pause': {
        const target = this.#topicOrPrefix(topic);
        await this.configure(target, { paused: true });
        // Some pauses last for seconds, so that the topic's shard can move while it is paused.
        await this.sleep(random.exponential(random.pick([300, 300, 3_000])));
        await this.configureWithRetry(target, { paused: false });
        return;
      }
      case 'limits': {
        // Usually sets the limits on the topic's prefix. Limits on the topic itself override those of the prefix, so
        // from then on the run would no longer test inheritance.
        const prefix = this.world.scenario.prefixes.find(({ name }) => name === prefixOf(topic));
        await this.configure(prefix !== undefined && random.chance(0.8) ? prefix.name : topic, drawLimits(random));
        return;
      }
      case 'block': {
        // No call lifts the block, so a timer must wake the topic.
        const { world } = this;
        const blockMs = random.exponential(random.pick([300, 3_000]));
        world.lastDueAt = Math.max(world.lastDueAt, world.loop.now + blockMs);
        await this.configure(this.#topicOrPrefix(topic), { blockedUntil: Math.ceil(world.servers.clock + blockMs) });
        return;
      }
      case 'why':
        await this.why(topic);
        return;
      case 'purge': {
        const target = this.#topicOrPrefix(topic);
        await this.call('purge', { topic: target }, async (queue) => {
          await queue.purge(target);
          return null;
        });
      }
    }
  }

  #topicOrPrefix(topic: string): string {
    return topic.includes('/') && this.random.chance(0.3) ? prefixOf(topic) : topic;
  }
}
