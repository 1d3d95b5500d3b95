/**
 * An account records how much of each budget one API key holds. A key may hold only a share of the capacity that other
 * keys leave. So no key fills a budget, and another key always finds capacity (Q10).
 */
import type { ApiKey } from '../../core/api-key.ts';
import { KEY_SHARE } from '../../core/bounds.ts';
import { roomInShare } from '../../core/quota.ts';
import { Semaphore } from '../../core/semaphore.ts';

/** Each budget, with its name in errors. */
export const BUDGET_NAMES = {
  connections: 'connections (EBBMARK_MAX_CONNECTIONS)',
  input: 'memory for new tasks (EBBMARK_MAX_MEMORY_BYTES)',
  rest: 'memory for results and other requests (EBBMARK_MAX_MEMORY_BYTES)',
  enqueued: 'tasks that are being enqueued (EBBMARK_MAX_TASKS)',
  tasks: 'tasks in progress (EBBMARK_MAX_TASKS)',
  absences: 'timers of disconnected workers',
} as const;
export type Holding = keyof typeof BUDGET_NAMES;

type Amounts = Record<Holding, number>;
const noAmounts = (): Amounts => ({ connections: 0, input: 0, rest: 0, enqueued: 0, tasks: 0, absences: 0 });

/**
 * The maximum number of calls of each kind that one key may run at once. These limits bound the memory of answers that
 * are still being built, because no budget counts that memory.
 * - `wide`: queries across topics.
 * - `bulk`: purges, redrives and discards.
 * - `other`: other calls, such as cancels and reads of a task. This limit applies only to a key with prefixes.
 */
const SLOTS = { wide: 8, bulk: 16, other: 32 } as const;
export type SlotKind = keyof typeof SLOTS;

export class Account {
  /** The API key of this account. Null for callers without a key, and for other servers. */
  readonly key: ApiKey | null;
  /** In each budget, the key may hold this fraction (0 to 1) of the capacity that other keys are not using. */
  readonly share: number;
  /** Whether the server has noticed that the key is revoked or expired. */
  hasEnded = false;
  /** The number of the key's running handlers, apart from those of forwarded calls. */
  running = 0;
  /** For each kind of `Budget`, the number of the key's handlers that still run after their client has disconnected. */
  readonly abandoned = new Map<string | undefined, number>();
  /** The number of the key's running queries, as counted by `KeyScheduler.meter`. */
  queries = 0;
  readonly slots = {
    wide: new Semaphore(SLOTS.wide),
    bulk: new Semaphore(SLOTS.bulk),
    other: new Semaphore(SLOTS.other),
  };
  /**
   * Limits the key to decompressing one chunk of a body at a time. Decompression runs in Node's thread pool, so the key
   * scheduler cannot limit it.
   */
  readonly decompressing = new Semaphore(1);
  /** The abort controllers of the key's waiting lease calls. The key scheduler aborts them when it pauses the key. */
  readonly leasePolls = new Set<AbortController>();
  /**
   * The estimated size of the key's enqueues and settlements that wait for their commit. `urgent` counts small settle
   * calls, which keep leases alive, and `normal` counts all others.
   */
  readonly uncommittedBytes = { urgent: 0, normal: 0 };
  readonly #own = noAmounts();
  readonly #all: Amounts;

  /** @param all the total usage of all accounts. Every account updates this same object */
  constructor(key: ApiKey | null, share: number, all: Amounts) {
    this.key = key;
    this.share = share;
    this.#all = all;
  }

  holds(what: Holding): number {
    return this.#own[what];
  }

  /** How much more of a budget the key may reserve. Negative: the key holds more than its share. */
  room(what: Holding, limit: number): number {
    if (this.share === 1) return Number.POSITIVE_INFINITY;
    return roomInShare({ limit, share: this.share }, this.#own[what], this.#all[what]);
  }

  /** Adds to the key's usage of a budget. A negative amount releases capacity. */
  add(what: Holding, amount: number): void {
    this.#own[what] += amount;
    this.#all[what] += amount;
  }
}

export class Accounts {
  /** The account of all callers without a key. If the server requires no keys, this account may fill each budget. */
  readonly anonymous: Account;
  readonly #all = noAmounts();
  /**
   * The account for calls from other servers that name no key. Its share is limited, so that those calls cannot take
   * all memory from this server's own clients.
   */
  readonly peers = new Account(null, KEY_SHARE.allTopics, this.#all);
  /** The accounts, by key id. The map is bounded, because `close` removes the accounts of revoked and expired keys. */
  readonly #byKey = new Map<string, Account>();

  constructor(requiresKeys: boolean) {
    this.anonymous = new Account(null, requiresKeys ? KEY_SHARE.scoped : 1, this.#all);
  }

  of(key: ApiKey): Account {
    let account = this.#byKey.get(key.id);
    if (account === undefined) {
      account = new Account(key, key.prefixes === null ? KEY_SHARE.allTopics : KEY_SHARE.scoped, this.#all);
      this.#byKey.set(key.id, account);
    }
    return account;
  }

  /** The accounts of all keys that have called. */
  list(): readonly Account[] {
    return [...this.#byKey.values()];
  }

  close({ key }: Account): void {
    this.#byKey.delete(key!.id);
  }
}
