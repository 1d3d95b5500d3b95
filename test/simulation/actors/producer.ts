import type { TaskInput } from '../../../src/api/queue.ts';
import type { SentTask } from '../history.ts';
import { Client } from './client.ts';

/** The error codes after which `#send` retries an idempotent enqueue. `#sendMany` retries after any error. */
const UNKNOWN_OUTCOME = new Set(['outcome-unknown', 'store-unavailable', 'shutting-down', 'not-owner']);

/** Texts that encoders tend to corrupt, or that span several chunks of large content. */
const AWKWARD_TEXTS = [`\ufeff${'a,b;'.repeat(90)}`, `${'long '.repeat(60)}\ud83d`, '😀'.repeat(100), '\u0000'];

/** An actor that enqueues tasks with random options, and retries calls that are idempotent. */
export class Producer extends Client {
  /** The sequence number of the next task that goes through `enqueueMany`. */
  #sequence = 0;

  async run(tasks: number): Promise<void> {
    for (let sent = 0; sent < tasks && !this.world.quiet;) {
      if (!this.world.scenario.saturated) await this.pause(60);
      const drawn = Number(this.random.weighted({ '1': 5, '2': 2, '5': 2, '20': 1 }));
      const count = Math.min(tasks - sent, drawn * this.world.scenario.batchFactor);
      const pickTopic = (): string => this.random.pick(this.world.scenario.topics).name;
      sent += count;
      if (this.random.chance(0.3)) await this.#sendMany(Array.from({ length: count }, pickTopic));
      else {
        const topic = pickTopic();
        await this.#send(
          topic,
          Array.from({ length: count }, () => this.#draw(topic)),
        );
      }
    }
  }

  /** Enqueues one task for each entry of `topics`, in one call. The producer's sequence number makes retries safe. */
  async #sendMany(topics: readonly string[]): Promise<void> {
    const tasks = topics.map((topic) => ({ topic, ...this.#draw(topic) }));
    const producer = { id: this.name.replace(' ', '-'), sequence: this.#sequence };
    this.#sequence += tasks.length;
    const args = { batch: `${producer.id}/${producer.sequence}`, tasks };
    const inputs = tasks.map(({ topic, input }) => ({ topic, ...input }));
    for (let tries = 0; tries < 4; tries++) {
      const answer = await this.call('enqueueMany', args, (queue) => queue.enqueueMany(inputs, { producer }));
      for (const { input } of tasks) this.#noteDue(input);
      if (answer.kind === 'ok') {
        for (const [index, { id }] of answer.value.entries())
          if (id !== null) this.world.enqueued.push({ topic: topics[index]!, id });
        return;
      }
      await this.sleep(this.random.exponential(50));
    }
  }

  async #send(topic: string, batch: readonly SentTask[]): Promise<void> {
    const key = this.random.chance(0.05) ? `key-${batch[0]!.token}` : undefined;
    const args = { topic, tasks: batch, ...(key === undefined ? {} : { key }) };
    for (let tries = 0; tries < 4; tries++) {
      const answer = await this.call('enqueue', args, (queue) =>
        queue.enqueue(
          topic,
          batch.map(({ input }) => input),
          key === undefined ? {} : { idempotencyKey: key },
        ),
      );
      // Records the due times after the call. A delay starts when the server processes the call, so a time computed
      // before the call could be too early.
      for (const { input } of batch) this.#noteDue(input);
      if (answer.kind === 'ok') {
        for (const result of answer.value) if (result.id !== null) this.world.enqueued.push({ topic, id: result.id });
        return;
      }
      if (answer.kind === 'refused' && !UNKNOWN_OUTCOME.has(answer.code)) return;
      // A retry is safe only with an idempotency key, or if each task has a message id.
      if (key === undefined && batch.some(({ input }) => input.messageId === undefined)) return;
      await this.sleep(this.random.exponential(50));
    }
  }

  #draw(topic: string): SentTask {
    const { random } = this;
    const token = this.world.nextToken();
    const { bands } = this.world.scenario.topics.find(({ name }) => name === topic)!.patch;
    const priority = random.chance(0.5)
      ? undefined
      : bands
        ? random.pick([1, 9, 10, 99, 1000])
        : random.pick(this.world.scenario.priorities);
    const input: TaskInput = {
      payload: this.#payload(token),
      ...(priority === undefined ? {} : { priority }),
      ...(random.chance(0.35)
        ? {
            messageId: random.chance(0.5) ? `m${random.int(0, 12)}` : `u${token}`,
            onDuplicate: random.pick(['keep', 'keep', 'again', 'replace']),
          }
        : random.chance(0.1)
          ? { messageId: `debounced${random.int(0, 2)}`, onDuplicate: 'debounce' as const }
          : {}),
      ...(random.chance(this.world.scenario.delayed)
        ? { delayMs: random.pick([0, 10, 100, 400, 1600, 3000]) * this.#delayFactor() }
        : {}),
      ...(random.chance(0.08) ? { ttlMs: random.pick([5, 200, 1000]) } : {}),
      ...(random.chance(0.1) ? { maxAttempts: random.int(1, 4) } : {}),
      ...(random.chance(0.1) ? { metadata: { trace: `t${token}` } } : {}),
    };
    return { token, input };
  }

  #payload(token: number): TaskInput['payload'] {
    const kind = this.random.weighted({ small: 94, text: 4, bytes: 2 });
    if (kind === 'bytes') return new TextEncoder().encode(JSON.stringify({ t: token }));
    return kind === 'small' ? { t: token } : { t: token, text: this.random.pick(AWKWARD_TEXTS) };
  }

  #noteDue({ delayMs }: TaskInput): void {
    if (delayMs !== undefined) this.world.lastDueAt = Math.max(this.world.lastDueAt, this.world.loop.now + delayMs);
  }

  /** In a simulation that spans hours, half of the delays are scaled up, so that they can outlast the retention. */
  #delayFactor(): number {
    return this.world.scenario.timeScale > 100 && this.random.chance(0.5) ? 2_000 : 1;
  }
}
