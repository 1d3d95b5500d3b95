import { textOfError } from '../core/errors.ts';
import { within } from '../core/runtime.ts';
import { Deliveries, type Delivery } from './deliveries.ts';
import { pauseMs, type Settings, sleep } from './pipeline-context.ts';
import { type Contents, type Input, SkippedError } from './ports.ts';
import type { InputRequest, Worker } from './worker.ts';

/** The maximum number of log lines about malformed messages in one minute. */
const MALFORMED_LINES = 10;

type Reading = Pick<Worker<never, never>, 'take' | 'changed' | 'busy' | 'at'>;

/** The intake receives messages, extracts their inputs, and passes them to a worker. */
export class Intake {
  readonly #context: Settings;
  readonly #worker: Reading;
  readonly deliveries: Deliveries;
  /** One promise for each message whose inputs are not known yet, for example because `identify` waits for a server. */
  readonly #slow = new Set<Promise<void>>();
  /** Wakes `run` while it waits for capacity to receive more messages. */
  #wake = (): void => {};
  #lines = { count: 0, since: Number.NEGATIVE_INFINITY };

  constructor(context: Settings, worker: Reading) {
    this.#context = context;
    this.#worker = worker;
    this.deliveries = new Deliveries(context);
  }

  /** Receives messages until the signal aborts. Resolves after it has passed all their inputs to the worker. */
  async run(stopping: AbortSignal): Promise<void> {
    const { environment, log, name, prefetch, heldBytes } = this.#context;
    for (let failures = 0; !stopping.aborted;) {
      // Receives only when a quarter of `prefetch` is free, because a few large calls are cheaper than many small ones.
      const busy = this.#worker.busy + this.#slow.size;
      const room = Math.min(prefetch - busy, MAX_DELIVERIES_FACTOR * prefetch - this.deliveries.size);
      if (room < prefetch / 4 || this.deliveries.bytes >= heldBytes) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
          void this.#worker.changed().then(resolve);
        });
        continue;
      }
      try {
        const since = this.#worker.at;
        const deliveries = await this.deliveries.receive(Math.min(room, 1_000), stopping);
        failures = 0;
        if (deliveries.length > 0) await this.#take(deliveries, since, stopping);
      } catch (error) {
        if (stopping.aborted) break;
        log.warn({ err: error, pipeline: name }, 'failed to receive messages; will retry');
        await sleep(environment, pauseMs(++failures, environment), stopping);
      }
    }
    await Promise.all(this.#slow);
  }

  /**
   * Finds the inputs of messages, and passes them to the worker. Messages that are ready within `batch.ms` share one
   * call. Each slower message follows in its own call.
   */
  async #take(deliveries: readonly Delivery[], since: number, stopping: AbortSignal): Promise<void> {
    const { environment, batch } = this.#context;
    const found = new Map<Delivery, readonly InputRequest[]>();
    const finding = deliveries.map(async (delivery) => {
      found.set(delivery, await this.#requestsOf(delivery, stopping));
    });
    await within(environment, batch.ms, Promise.all(finding), null);
    const pass = async (some: readonly Delivery[]): Promise<void> => {
      await this.#worker.take(
        some.flatMap((delivery) => found.get(delivery)!),
        since,
      );
      // Each delivery starts with one placeholder input, so that it cannot end early. This ends the placeholder.
      for (const delivery of some) delivery.ended({ is: 'done' });
    };
    for (const [index, delivery] of deliveries.entries()) {
      if (found.has(delivery)) continue;
      const passing = finding[index]!.then(() => pass([delivery])).finally(() => {
        this.#slow.delete(passing);
        this.#wake();
      });
      this.#slow.add(passing);
    }
    await pass(deliveries.filter((delivery) => found.has(delivery)));
  }

  /** Finds the inputs of a message, and their versions. Never rejects. */
  async #requestsOf(delivery: Delivery, stopping: AbortSignal): Promise<readonly InputRequest[]> {
    const { inputs, malformed } = await this.#contentsOf(delivery);
    delivery.expect(inputs.length);
    if (malformed !== undefined) delivery.fail();
    if (this.#context.identify === undefined) return inputs.map((input) => ({ input, requester: delivery }));
    return (await Promise.all(inputs.map((input) => this.#identify(input, delivery, stopping)))).flat();
  }

  /**
   * Finds the version of an input. If that fails, the message stays unacknowledged, and the queue counts a failed
   * attempt. The input cannot be marked as dead instead, because the key of its database row depends on the version.
   */
  async #identify(input: Input, requester: Delivery, stopping: AbortSignal): Promise<readonly InputRequest[]> {
    const { identify, log, name } = this.#context;
    try {
      return [{ input: await identify!(input, stopping), requester }];
    } catch (error) {
      if (stopping.aborted) requester.ended({ is: 'open', afterMs: 0 });
      else if (error instanceof SkippedError) {
        log.warn({ err: error, pipeline: name, input: input.name }, 'skipped a missing input');
        requester.ended({ is: 'done' });
      } else {
        const message = 'failed to open an input; will retry until its message is a dead letter';
        log.warn({ err: error, pipeline: name, input: input.name }, message);
        requester.fail();
        requester.ended({ is: 'dead' });
      }
      return [];
    }
  }

  async #contentsOf({ message }: Delivery): Promise<Contents> {
    const { preprocess, filter, metrics, name: pipeline, warnThrottled } = this.#context;
    if (message.warning !== undefined)
      warnThrottled({ pipeline, message: message.id, reason: message.warning }, 'received a flawed message');
    let contents: Contents;
    try {
      contents = await preprocess(message);
      // Validates the result here, so that a bad one fails only this message and not the others of its batch.
      if (!contents?.inputs?.every(({ identity, name }) => identity?.every?.(isText) && isText(name))) {
        throw new TypeError('the function of `messages` gave no { inputs: [{ identity, name, source }] }');
      }
      contents = { ...contents, inputs: contents.inputs.filter((input) => filter(input)) };
    } catch (error) {
      contents = { inputs: [], malformed: textOfError(error) };
    }
    if (contents.malformed !== undefined) {
      metrics.count('malformed');
      this.#logMalformed(message.id, contents.malformed);
    } else if (contents.inputs.length === 0) metrics.count('discarded');
    return contents;
  }

  #logMalformed(id: string, reason: string): void {
    const { environment, log, name } = this.#context;
    const now = environment.monotonic();
    if (now - this.#lines.since >= 60_000) this.#lines = { count: 0, since: now };
    if (++this.#lines.count > MALFORMED_LINES) return;
    log.warn({ pipeline: name, message: id, reason }, 'failed to parse a message; leaving it to the dead letters');
  }
}

const isText = (value: unknown): boolean => typeof value === 'string';

/**
 * The maximum number of held messages, as a multiple of `prefetch`. It includes messages whose inputs wait for a retry.
 */
const MAX_DELIVERIES_FACTOR = 10;
