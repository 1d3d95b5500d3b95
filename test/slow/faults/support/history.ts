/** Collects the events of all load clients, and counts broken promises. It shares no code with the queue. */

export type Call = 'enqueue' | 'lease' | 'settle';

/** An event that a client reports. `id` is the task's payload, which is unique. */
export type Event =
  /** The client is about to enqueue these tasks. */
  | { readonly kind: 'sent'; readonly ids: readonly string[] }
  /**
   * The server accepted the tasks. `doubts` counts earlier tries with an unknown outcome, and `known` the tasks that
   * the server deduplicated.
   */
  | {
      readonly kind: 'acknowledged';
      readonly ids: readonly string[];
      readonly taskIds: readonly string[];
      readonly doubts: number;
      readonly known: number;
    }
  | {
      readonly kind: 'delivered';
      readonly id: string;
      readonly lease: string;
      readonly attempt: number;
      readonly by: string;
    }
  /** The client is about to ack. If it dies now, the ack may be stored without a `settled` event. */
  | { readonly kind: 'settling'; readonly id: string; readonly lease: string }
  /** The server accepted or refused the ack. */
  | { readonly kind: 'settled'; readonly id: string; readonly lease: string; readonly ok: boolean }
  /** The final state of a task that has no `settled` event, as the server reports it. */
  | { readonly kind: 'found'; readonly id: string; readonly state: string }
  /**
   * A call failed. `isRetried` is true if the API allows a retry: after no response, or after 503 with Retry-After. Any
   * other failure is a violation.
   */
  | { readonly kind: 'refused'; readonly call: Call; readonly code: string; readonly isRetried: boolean }
  /** The client has stopped producing, and all of its tasks are acknowledged. */
  | { readonly kind: 'finished' };

export interface Verdict {
  /** Tasks that a client tried to enqueue. */
  readonly enqueued: number;
  readonly acknowledged: number;
  readonly delivered: number;
  readonly settled: number;
  /** Tasks that were acknowledged but never settled. */
  readonly lost: number;
  /** Tasks that were delivered but never sent. */
  readonly phantom: number;
  /** Tasks that were acked successfully under more than one lease. */
  readonly twice: number;
  /** Errors that are not retryable, by call and code. */
  readonly errors: Readonly<Record<string, number>>;
  /** Retryable errors, by code. */
  readonly retried: Readonly<Record<string, number>>;
  /** Tasks of enqueues with an unknown outcome, by whether the retry found them stored. */
  readonly doubtful: { readonly wereThere: number; readonly wereNot: number };
  /** Acks that the server refused because the lease had ended. */
  readonly late: number;
}

export class History {
  readonly #sent = new Set<string>();
  readonly #acknowledged = new Set<string>();
  readonly #taskIds = new Map<string, string>();
  readonly #delivered = new Map<string, number>();
  readonly #settling = new Set<string>();
  readonly #settledUnder = new Map<string, Set<string>>();
  readonly #foundSettled = new Set<string>();
  readonly #errors = new Map<string, number>();
  readonly #retried = new Map<string, number>();
  readonly #doubtful = { wereThere: 0, wereNot: 0 };
  #late = 0;
  #finished = 0;

  add(event: Event): void {
    switch (event.kind) {
      case 'sent':
        for (const id of event.ids) this.#sent.add(id);
        break;
      case 'acknowledged':
        this.#acknowledge(event);
        break;
      case 'delivered':
        count(this.#delivered, event.id);
        break;
      case 'settling':
        this.#settling.add(event.id);
        break;
      case 'settled':
        if (event.ok)
          this.#settledUnder.set(event.id, (this.#settledUnder.get(event.id) ?? new Set()).add(event.lease));
        else this.#late++;
        break;
      case 'found':
        // The state `done` counts only if a worker tried to ack the task.
        if (event.state === 'done' && this.#settling.has(event.id)) this.#foundSettled.add(event.id);
        break;
      case 'refused':
        if (event.isRetried) count(this.#retried, event.code);
        else count(this.#errors, `${event.call}: ${event.code}`);
        break;
      case 'finished':
        this.#finished++;
        break;
    }
  }

  #acknowledge({ ids, taskIds, doubts, known }: Event & { readonly kind: 'acknowledged' }): void {
    for (const [at, id] of ids.entries()) {
      this.#acknowledged.add(id);
      this.#taskIds.set(id, taskIds[at]!);
    }
    if (doubts === 0) return;
    this.#doubtful.wereThere += known;
    this.#doubtful.wereNot += ids.length - known;
  }

  get acknowledged(): number {
    return this.#acknowledged.size;
  }

  /** The number of clients that have stopped producing. */
  get finished(): number {
    return this.#finished;
  }

  /** Returns the number of retries after this error code. */
  retried(code: string): number {
    return this.#retried.get(code) ?? 0;
  }

  isSettled(id: string): boolean {
    return this.#settledUnder.has(id) || this.#foundSettled.has(id);
  }

  /** Returns the tasks that are acknowledged but not yet settled. */
  open(): readonly { readonly id: string; readonly taskId: string; readonly isSettling: boolean }[] {
    const open: { id: string; taskId: string; isSettling: boolean }[] = [];
    for (const id of this.#acknowledged) {
      if (!this.isSettled(id)) open.push({ id, taskId: this.#taskIds.get(id)!, isSettling: this.#settling.has(id) });
    }
    return open;
  }

  verdict(): Verdict {
    return {
      enqueued: this.#sent.size,
      acknowledged: this.#acknowledged.size,
      delivered: [...this.#delivered.values()].reduce((sum, times) => sum + times, 0),
      settled: new Set([...this.#settledUnder.keys(), ...this.#foundSettled]).size,
      lost: this.open().length,
      phantom: [...this.#delivered.keys()].filter((id) => !this.#sent.has(id)).length,
      twice: [...this.#settledUnder.values()].filter((leases) => leases.size > 1).length,
      errors: Object.fromEntries([...this.#errors].sort()),
      retried: Object.fromEntries([...this.#retried].sort()),
      doubtful: { ...this.#doubtful },
      late: this.#late,
    };
  }
}

const count = (counts: Map<string, number>, key: string): void => {
  counts.set(key, (counts.get(key) ?? 0) + 1);
};
