import { textOfError } from '../core/errors.ts';
import { pauseMs, type Settings, sleep } from './context.ts';
import { Deliveries, type Delivery } from './deliveries.ts';
import type { Contents, Input } from './ports.ts';
import type { InputRequest, Worker } from './worker.ts';

/** The maximum number of log lines about malformed messages in one minute. */
const MALFORMED_LINES = 10;

type Reading = Pick<Worker<never, never>, 'take' | 'changed' | 'busy' | 'at'>;

/** The intake receives messages, extracts their inputs, and passes them to a worker. */
export class Intake {
  readonly #context: Settings;
  readonly #worker: Reading;
  readonly #deliveries: Deliveries;
  #lines = { count: 0, since: Number.NEGATIVE_INFINITY };

  constructor(context: Settings, worker: Reading) {
    this.#context = context;
    this.#worker = worker;
    this.#deliveries = new Deliveries(context);
  }

  /** Receives until the signal is aborted. */
  async run(stopping: AbortSignal): Promise<void> {
    const { environment, log, name, prefetch } = this.#context;
    for (let failures = 0; !stopping.aborted; ) {
      // Receives only when a quarter of `prefetch` is free, because a few large calls are cheaper than many small ones.
      const room = Math.min(prefetch - this.#worker.busy, MAX_DELIVERIES_FACTOR * prefetch - this.#deliveries.size);
      if (room < prefetch / 4) {
        await this.#worker.changed();
        continue;
      }
      try {
        const since = this.#worker.at;
        const deliveries = await this.#deliveries.receive(Math.min(room, 1_000), stopping);
        failures = 0;
        if (deliveries.length > 0) await this.#take(deliveries, since, stopping);
      } catch (error) {
        if (stopping.aborted) return;
        log.warn({ err: error, pipeline: name }, 'failed to receive messages; will retry');
        await sleep(environment, pauseMs(++failures, environment), stopping);
      }
    }
  }

  /** Extends the deadlines of messages that are about to expire. */
  extend(): Promise<void> {
    return this.#deliveries.extend();
  }

  /** Waits until all pending acknowledgements and releases are sent. */
  flushed(): Promise<void> {
    return this.#deliveries.flushed();
  }

  async #take(deliveries: readonly Delivery[], since: number, stopping: AbortSignal): Promise<void> {
    const found = await Promise.all(
      deliveries.map(async (delivery) => {
        const { inputs, malformed } = await this.#contentsOf(delivery);
        delivery.expect(inputs.length, malformed !== undefined);
        if (this.#context.identify === undefined) return inputs.map((input) => ({ input, requester: delivery }));
        return (await Promise.all(inputs.map((input) => this.#identify(input, delivery, stopping)))).flat();
      }),
    );
    await this.#worker.take(found.flat(), since);
    // Removes the initial count that kept each delivery open until its inputs were known.
    for (const delivery of deliveries) delivery.ended({ is: 'done' });
  }

  /** Finds the version of an input. If that fails, the message comes again later. */
  async #identify(input: Input, requester: Delivery, stopping: AbortSignal): Promise<readonly InputRequest[]> {
    const { identify, log, name, commitTimeoutMs } = this.#context;
    try {
      return [{ input: await identify!(input, stopping), requester }];
    } catch (error) {
      if (!stopping.aborted)
        log.warn({ err: error, pipeline: name, input: input.name }, 'failed to open an input; will retry');
      requester.ended({ is: 'open', afterMs: stopping.aborted ? 0 : commitTimeoutMs });
      return [];
    }
  }

  async #contentsOf({ message }: Delivery): Promise<Contents> {
    const { preprocess, filter, metrics } = this.#context;
    let contents: Contents;
    try {
      contents = await preprocess(message);
      // An invalid result marks this message as malformed, so that it cannot fail the others.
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

/** The maximum number of held messages, as a multiple of `prefetch`. It includes messages whose inputs wait for a retry. */
const MAX_DELIVERIES_FACTOR = 10;
