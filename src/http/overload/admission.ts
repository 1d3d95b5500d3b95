import type { ServerResponse } from 'node:http';
import type { LeasedTask } from '../../api/queue.ts';
import { KEY_TIME } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { countOf, parsedStringBytes, parsingBytes } from '../../core/json.ts';
import { toWire } from '../../core/wire.ts';
import type { Budgets, MemoryPool } from './budgets.ts';
import type { Account, SlotKind } from './key-accounts.ts';
import type { KeyScheduler } from './key-scheduler.ts';
import type { LongPolls } from './long-poll-registry.ts';

/**
 * The budgets that a route uses, besides memory for its answer:
 * - `enqueue` tasks, and memory for input;
 * - `publish` memory for input;
 * - `forward` memory for input, for a peer's enqueue or long poll;
 * - `lease`   tasks;
 * - `settle`  none. A small call of this kind keeps leases alive, so it runs even while its key is paused;
 * - `service` none. Health checks, metrics, the status page and backups also skip the key scheduler, unless
 *             there is a flood of them.
 */
export type Budget = 'enqueue' | 'publish' | 'forward' | 'lease' | 'settle' | 'service';

/** The parts of the server that admit a request. */
interface AdmissionContext {
  readonly budgets: Budgets;
  readonly waits: LongPolls;
  readonly keyScheduler: KeyScheduler;
}

/** A settle or presence call with a Content-Length up to this is *urgent*: it runs even while its key is paused. */
const URGENT_BYTES = 64 * 1024;
/** Parsing a body may take this much memory without a reservation. So a full budget still admits normal settlements. */
const FREE_PARSING_BYTES = 64 * 1024;
/**
 * The number of copies of a body's strings that are in the heap at once: in the body's text, in the parsed body, and in
 * each payload after it is serialized again.
 */
const STRING_COPIES = 3;
/** The extra memory to reserve for each JSON field. In the worst case, V8 makes a hidden class for each one. */
const FIELD_BYTES = 100;
/**
 * The size up to which the server always sends the answer to a write. When memory is short, the server may replace a
 * larger answer with `outcome-unknown`. The size is:
 * - `bytes + factor × body size`, if the answer fits into the API key's share of memory;
 * - otherwise `bytesOverShare`, plus the memory that the request already holds in the pool for answers.
 */
const FREE_ANSWER = { bytes: 128 * 1024, factor: 8, bytesOverShare: 4 * 1024 };
/** A long poll that watches more than `free` topics or leases reserves `bytes` of memory for each of them. */
const WATCHED = { bytes: 400, free: 50 };
/**
 * The limits on a key's abandoned calls, whose handlers still run although the client has disconnected. The server
 * counts and refuses calls separately for each `Budget`, so abandoned enqueues never block settlements.
 * - `unbudgeted`: for routes without a `Budget`. Nothing else bounds their calls, and a purge can run for minutes.
 * - `budgeted`: for all other routes. Each of their calls holds up to about 100 KB that no budget counts. After a
 *   disconnect, the limit of connections no longer bounds that memory.
 */
const MAX_ABANDONED = { unbudgeted: 64, budgeted: 256 };
/**
 * A key may run as many calls at once as the server allows connections, plus this many. `MAX_ABANDONED` alone is not
 * enough: it applies only after a disconnect, when a key may have started thousands of pipelined calls.
 */
const EXTRA_CALLS = { usual: 256, settle: 512 };

/**
 * An admission holds the reservations of one request, both in the server's budgets and in the account of its key.
 *
 * It releases them when the response is over and the handler has returned. Routes release nothing, so they cannot leak.
 */
export class Admission {
  readonly #context: AdmissionContext;
  readonly #budgets: Budgets;
  readonly #account: Account;
  readonly #pool: MemoryPool;
  readonly #response: ServerResponse;
  readonly #maxBodyBytes: number;
  readonly #budget: Budget | undefined;
  #expectsContinue: boolean;
  #bodyBytes = 0;
  /** The memory of the parsed body, beyond `#bodyBytes`. */
  #parsingBytes = 0;
  #watchedBytes = 0;
  #answerBytes = 0;
  #enqueued = 0;
  #uncommittedBytes = 0;
  #awaits = false;
  #isWorking = false;
  #isGone = false;
  #isAbandoned = false;
  #dequeue: (() => void) | null = null;

  constructor(
    context: AdmissionContext,
    account: Account,
    budget: Budget | undefined,
    response: ServerResponse,
    maxBodyBytes: number,
  ) {
    const { budgets, waits } = context;
    this.#context = context;
    this.#budgets = budgets;
    this.#account = account;
    this.#budget = budget;
    this.#pool = budget === 'enqueue' || budget === 'publish' || budget === 'forward' ? budgets.input : budgets.rest;
    this.#response = response;
    this.#maxBodyBytes = maxBodyBytes;
    this.#expectsContinue = response.req.headers.expect?.toLowerCase() === '100-continue';
    waits.whenOver(response, () => {
      this.#isGone = true;
      this.#dequeue?.();
      this.#releaseIfOver();
    });
  }

  /**
   * Runs `proceed` in a time slice of the request's API key.
   * @param refuse called instead if the key is paused, or the client has disconnected
   * @param hasBegun whether `proceed` continues work that has already started. It then runs even if the key is paused
   */
  schedule(proceed: () => void, refuse: (error: Error) => void, hasBegun = false): void {
    const { keyScheduler } = this.#context;
    if ((this.#budget === 'service' && keyScheduler.admitsProbe()) || keyScheduler.mayBypass()) proceed();
    else if (this.#isGone) refuse(clientGone());
    else {
      const announced = Number(this.#response.req.headers['content-length']);
      const urgency = hasBegun ? 'begun' : this.#urgencyOf(Math.max(announced, this.#bodyBytes));
      const bytes = this.#bodyBytes > 0 ? 0 : announced || 0;
      // Resumes through a promise, so that `proceed` runs in the request's asynchronous context, which traces need.
      void new Promise<Error | null>((begin) => {
        const leave = keyScheduler.queue(this.#account, { urgency, bytes, begin });
        this.#dequeue = () => leave() && begin(clientGone());
      })
        .then((refusal) => {
          // Drops `#dequeue`, whose closure would keep `proceed` and the parsed body in memory.
          this.#dequeue = null;
          return refusal === null ? proceed() : refuse(refusal);
        })
        .catch(refuse);
    }
  }

  /** Like `schedule`, for long work. Other calls can run at each `yield`. @param done gets the result, or the error */
  scheduleSteps<T>(steps: Generator<void, T>, done: (error: Error | null, result?: T) => void): void {
    const proceed = (): void => {
      let step: IteratorResult<void, T>;
      try {
        step = steps.next();
      } catch (error) {
        done(error as Error);
        return;
      }
      if (step.done) done(null, step.value);
      else this.schedule(proceed, done, true);
    };
    this.schedule(proceed, done);
  }

  /**
   * Runs `call` within its API key's concurrency limit for `kind`. After waiting for a free slot, the call goes through
   * the key scheduler again, because its first time slice is over. A disconnect ends the wait.
   * @throws QueueError `busy` if the key was paused meanwhile, `unauthenticated` if it was revoked
   */
  async runInSlot<T>(kind: SlotKind, call: () => Promise<T>): Promise<T> {
    if (kind === 'other' && !this.#account.key?.prefixes) return call();
    const [slots, { keyScheduler }] = [this.#account.slots[kind], this.#context];
    if (!slots.isFull) return slots.run(call);
    if (this.#isGone) throw clientGone();
    const waiting = new AbortController();
    this.#dequeue = () => waiting.abort(clientGone());
    return slots.run(async () => {
      await keyScheduler.resume(this.#account);
      if (this.#isGone) throw clientGone();
      if (this.#account.hasEnded) throw new QueueError('unauthenticated');
      keyScheduler.refuseIfPaused(this.#account);
      return call();
    }, waiting.signal);
  }

  /** Sends `100 Continue` if the client waits for it. Call this before reading the body. */
  readsBody(): void {
    if (!this.#expectsContinue) return;
    this.#expectsContinue = false;
    this.#response.writeContinue();
  }

  /** Raises the memory reservation for the body to `bytes`. @throws QueueError `body-too-large`, `busy` */
  hasBody(bytes: number): void {
    if (bytes <= this.#bodyBytes) return;
    if (bytes > this.#maxBodyBytes) {
      throw this.#budgets.tooLarge(
        `The body is larger than ${this.#maxBodyBytes} bytes (after decompression); send fewer tasks in one call`,
      );
    }
    const chargedBytes = this.#bodyBytes;
    // Reserves memory for the body and, in advance, for parsing it. Otherwise unparsed bodies could fill the pool, and
    // leave no memory to parse any of them.
    this.#reserveForBody(bytes, (STRING_COPIES - 1) * bytes);
    this.#context.keyScheduler.chargeBytes(this.#account, bytes, chargedBytes);
  }

  /** Reserves the extra memory of the parsed body. @throws QueueError `busy` */
  parses(json: string): void {
    const copies = Math.max(0, STRING_COPIES * parsedStringBytes(json) - this.#bodyBytes);
    this.#reserveForBody(this.#bodyBytes, copies + parsingBytes(json) + FIELD_BYTES * countOf(json, ':'));
  }

  /**
   * Reserves capacity for the tasks that the request enqueues.
   * @param tasks the request's total, so a later call reserves only the increase
   * @throws QueueError `busy`, `body-too-large`
   */
  enqueues(tasks: number): void {
    if (this.#isWorking) this.writes(tasks);
    const more = tasks - this.#enqueued;
    if (more <= 0) return;
    this.#checkShare('enqueued', more, this.#enqueued);
    this.#checkShare('tasks', more, this.#enqueued);
    this.#budgets.enqueue(more, this.#enqueued);
    this.#account.add('enqueued', more);
    this.#account.add('tasks', more);
    this.#enqueued = tasks;
    this.#releaseIfOver();
  }

  /**
   * Adds the estimated size of this write to the key's `uncommittedBytes`, until the handler has finished. The key
   * scheduler limits that sum, because one key's large commits would delay those of other keys.
   */
  writes(tasks: number): void {
    this.#setUncommitted(this.#bodyBytes + tasks * KEY_TIME.taskBytes);
  }

  /** Reserves one unit of the task budget for a long poll. @throws QueueError `busy` */
  awaitsResult(): void {
    this.#checkShare('tasks', 1, 0);
    this.#budgets.awaitResult();
    this.#account.add('tasks', 1);
    this.#awaits = true;
    this.#releaseIfOver();
  }

  /**
   * Reserves memory for the topics or leases that a long poll waits for. It uses the memory pool for published
   * payloads, so that waiting calls cannot fill the other pool, which settlements need.
   * @throws QueueError `busy`
   */
  watches(names: number): void {
    if (names <= WATCHED.free) return;
    const { input } = this.#budgets;
    const own = this.#pool === input ? this.#bodyBytes + this.#parsingBytes : 0;
    const bytes = this.#budgets.withinShare(this.#account, input, names * WATCHED.bytes, own);
    this.#checkShare('input', bytes, own);
    this.#budgets.takeBytes(input, bytes);
    this.#account.add('input', bytes);
    this.#watchedBytes += bytes;
    this.#releaseIfOver();
  }

  /**
   * Runs the handler. The request keeps its reservations meanwhile, even after a disconnect. Otherwise a reconnecting
   * client could start any number of handlers.
   * @param isForwarded whether the call comes from another server, whose connections do not count against the limit
   * @throws QueueError `busy` if the key's unsent answers fill its share of memory, or too many of its calls
   * still run. The handler has then not run, so nothing has changed
   */
  work(handler: () => unknown, isForwarded: boolean): unknown {
    if (this.#budget !== 'service') this.#checkShare('rest', 0, this.#ownRest);
    if (this.#hasTooManyCalls(isForwarded)) {
      this.#budgets.countRefusal('key-share');
      throw new QueueError(
        'busy',
        'Too many calls of this key still run, perhaps on closed connections; try again in a moment',
      );
    }
    const counted = Number(!isForwarded);
    const done = (): void => {
      this.#account.running -= counted;
      this.#isWorking = false;
      this.#releaseIfOver();
    };
    this.#account.running += counted;
    let result: unknown;
    this.#isWorking = true;
    try {
      result = handler();
      return result;
    } finally {
      if (result instanceof Promise) result.then(done, done);
      else done();
    }
  }

  /**
   * Reserves memory for the answer, after the handler has finished.
   * @param mayRefuse whether the server may refuse an answer that does not fit
   * @returns null, or the error to send in place of the answer
   */
  answers(bytes: number, mayRefuse: boolean): QueueError | null {
    const budgets = this.#budgets;
    this.#isWorking = false;
    this.#context.keyScheduler.chargeBytes(this.#account, bytes);
    if (this.#isGone || !mayRefuse) budgets.rest.add(bytes);
    else if (!budgets.fitsShare(this.#account, 'rest', bytes, this.#ownRest)) return budgets.overShare('rest');
    else if (!budgets.takeAnswer(bytes, this.#ownRest))
      return new QueueError(
        'busy',
        'Other answers use up the memory (EBBMARK_MAX_MEMORY_BYTES); try again in a moment',
      );
    this.#account.add('rest', bytes);
    this.#answerBytes += bytes;
    this.#releaseIfOver();
    return null;
  }

  /**
   * Charges a tenant (an API key with prefixes) for the time to serialize a large answer. The cost is estimated from
   * the number of objects, arrays and fields.
   */
  serialized(json: string): void {
    if (!this.#account.key?.prefixes || json.length <= FREE_PARSING_BYTES) return;
    const parts = countOf(json, '{') + countOf(json, '[') + countOf(json, '":');
    this.#context.keyScheduler.chargeBytes(this.#account, parts * KEY_TIME.partBytes);
  }

  /** Charges a key with prefixes for leased tasks that the server has parsed, but will not send. */
  discards(tasks: readonly LeasedTask[]): void {
    if (!this.#account.key?.prefixes) return;
    const json = JSON.stringify(tasks.map(toWire));
    this.serialized(json);
    this.#context.keyScheduler.chargeBytes(this.#account, json.length);
  }

  /** Calls back when the response is sent or the client has disconnected. */
  whenOver(callback: () => void): void {
    this.#context.waits.whenOver(this.#response, callback);
  }

  /** Runs the decompression of one chunk of the body, after the key's earlier chunks. */
  decompresses(work: () => Promise<void>, signal: AbortSignal): Promise<void> {
    return this.#account.decompressing.run(work, signal);
  }

  /** Whether an answer is large enough that the server may drop it when memory is short. See `FREE_ANSWER`. */
  isOutOfProportion(answerBytes: number): boolean {
    const { bytes, factor, bytesOverShare } = FREE_ANSWER;
    const fits = this.#budgets.fitsShare(this.#account, 'rest', answerBytes, this.#ownRest);
    return answerBytes > (fits ? bytes + factor * this.#bodyBytes : bytesOverShare + this.#ownRest);
  }

  #hasTooManyCalls(isForwarded: boolean): boolean {
    const [account, budget, { accounts, limits }] = [this.#account, this.#budget, this.#budgets];
    if (budget === 'service' || account === accounts.peers) return false;
    if (this.#abandoned >= MAX_ABANDONED[budget === undefined ? 'unbudgeted' : 'budgeted']) return true;
    return (
      !isForwarded && account.running >= limits.connections + EXTRA_CALLS[budget === 'settle' ? 'settle' : 'usual']
    );
  }

  /** The number of the key's abandoned calls that use the same budgets as this request. */
  get #abandoned(): number {
    return this.#account.abandoned.get(this.#budget) ?? 0;
  }

  get #ownRest(): number {
    return this.#pool === this.#budgets.rest ? this.#bodyBytes + this.#parsingBytes : 0;
  }

  #checkShare(what: Parameters<Budgets['fitsShare']>[1], amount: number, own: number): void {
    if (!this.#budgets.fitsShare(this.#account, what, amount, own)) throw this.#budgets.overShare(what, this.#account);
  }

  /**
   * Raises the request's reservation in its pool, and charges it to the key.
   * @param extraBytes the estimated memory of the parsed body. It counts only up to the key's share
   * @throws QueueError `busy`
   */
  #reserveForBody(bodyBytes: number, extraBytes: number): void {
    const [pool, own] = [this.#pool, this.#bodyBytes + this.#parsingBytes];
    const extra =
      extraBytes <= FREE_PARSING_BYTES ? 0 : this.#budgets.withinShare(this.#account, pool, extraBytes, bodyBytes);
    const more = Math.max(0, bodyBytes + extra - own);
    if (more > 0) {
      this.#checkShare(pool.reason, more, own);
      this.#budgets.takeBytes(pool, more, own);
      this.#account.add(pool.reason, more);
    }
    [this.#bodyBytes, this.#parsingBytes] = [bodyBytes, own + more - bodyBytes];
    this.#releaseIfOver();
  }

  #urgencyOf(bodyBytes: number): 'urgent' | 'normal' {
    return this.#budget === 'settle' && bodyBytes <= URGENT_BYTES ? 'urgent' : 'normal';
  }

  #setUncommitted(bytes: number): void {
    const urgency = this.#urgencyOf(this.#bodyBytes);
    this.#account.uncommittedBytes[urgency] += bytes - this.#uncommittedBytes;
    this.#uncommittedBytes = bytes;
  }

  #releaseIfOver(): void {
    if (!this.#isWorking) this.#setUncommitted(0);
    const isAbandoned = this.#isGone && this.#isWorking;
    if (isAbandoned !== this.#isAbandoned)
      this.#account.abandoned.set(this.#budget, this.#abandoned + (isAbandoned ? 1 : -1));
    this.#isAbandoned = isAbandoned;
    if (!this.#isGone || this.#isWorking) return;
    this.#pool.release(this.#bodyBytes + this.#parsingBytes);
    this.#budgets.input.release(this.#watchedBytes);
    this.#budgets.rest.release(this.#answerBytes);
    this.#budgets.enqueueEnded(this.#enqueued);
    if (this.#awaits) this.#budgets.awaitEnded();
    this.#account.add(this.#pool.reason, -this.#bodyBytes - this.#parsingBytes);
    this.#account.add('input', -this.#watchedBytes);
    this.#account.add('rest', -this.#answerBytes);
    this.#account.add('enqueued', -this.#enqueued);
    this.#account.add('tasks', -this.#enqueued - Number(this.#awaits));
    this.#bodyBytes = 0;
    this.#parsingBytes = 0;
    this.#watchedBytes = 0;
    this.#answerBytes = 0;
    this.#enqueued = 0;
    this.#awaits = false;
  }
}

/**
 * Runs `refuse` for a request that fails before its admission. A flood of such requests waits in the key scheduler,
 * like one of health checks (Q10).
 */
export function refuseInTurn(context: AdmissionContext, response: ServerResponse, refuse: () => void): void {
  new Admission(context, context.budgets.accounts.anonymous, 'service', response, 0).schedule(refuse, refuse);
}

const clientGone = (): QueueError => new QueueError('request-timeout', 'The client has closed the connection');
