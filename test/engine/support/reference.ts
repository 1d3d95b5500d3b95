/** A reference queue for one topic: the documented rules, written as plainly as possible. It has no store and no logs. */
import type { TaskInput, TaskState } from '../../../src/api/queue.ts';

export const SETTINGS = {
  leaseMs: 20_000,
  maxAttempts: 3,
  maxWaiting: 8,
  retentionMs: 300_000,
  deadRetentionMs: 400_000,
  dedupWindowMs: 60_000,
};
/** The engine requeues a task this long after its lease has ended. */
const GRACE_MS = 100;
/** The engine finds a delayed task due within this time: a tick of its timer, and a read. */
const FOUND_DUE_MS = 50;
/** The first position for redriven tasks. It is so low that an ordered topic serves them before all other tasks. */
const FRONT = -1e9;

export interface Task {
  id: string;
  readonly messageId: string | null;
  state: TaskState;
  payload: unknown;
  progress: number | null;
  priority: number;
  attempt: number;
  maxAttempts: number;
  readonly enqueuedAt: number;
  expiresAt: number | null;
  /** The deadline of the current state: the end of the task's delay, lease or retention. */
  until: number;
  /** When the dedup window began. */
  settledAt: number | null;
  /** The position in an ordered topic. */
  position: number;
  /** Whether the task was leased at least once at its current position. */
  hasBegun: boolean;
  isReplaced: boolean;
  /** An earlier task with the same message id, which must end before this one becomes ready. */
  heldBy: Task | null;
  /**
   * The tasks that fell due just before the end of `heldBy`. The engine may find them due only after this task has joined
   * the order, so either may come first (docs/limits.md).
   */
  mayOvertake: readonly Task[];
}

const isTooLate = (dueAt: number, expiresAt: number | null): boolean => expiresAt !== null && dueAt >= expiresAt;

export class Reference {
  readonly tasks: Task[] = [];
  readonly #owners = new Map<string, Task>();
  readonly #order: { readonly ordered: boolean; readonly stopAtDead: boolean };
  #positions = 0;
  now: number;

  constructor(now: number, order: { readonly ordered: boolean; readonly stopAtDead: boolean }) {
    this.now = now;
    this.#order = order;
  }

  in(...states: TaskState[]): Task[] {
    return this.tasks.filter(({ state }) => states.includes(state));
  }

  isKept(task: Task): boolean {
    return task.settledAt === null || task.until > this.now;
  }

  /** Returns the task that a new or replaced task with this message id could have to wait for. */
  runningWith(messageId: string | undefined): Task | null {
    const owner = this.#owners.get(messageId!);
    return owner?.state === 'leased' ? owner : (owner?.heldBy ?? null);
  }

  /** @returns the outcome, and the task that now owns the message id */
  enqueue(input: TaskInput): readonly [outcome: string, task?: Task] {
    const { payload, priority = 5, messageId = null, maxAttempts = SETTINGS.maxAttempts, onDuplicate } = input;
    const expiresAt = input.ttlMs === undefined ? null : this.now + input.ttlMs;
    const dueAt = this.now + Math.min(input.delayMs ?? 0, input.maxDelayMs ?? Number.POSITIVE_INFINITY);
    if (isTooLate(dueAt, expiresAt)) return ['invalid-input'];
    const owner = this.#owners.get(messageId!);
    const isDebounced = onDuplicate === 'debounce';
    if (owner?.settledAt === null) {
      if (owner.state !== 'leased' && (isDebounced || onDuplicate === 'replace')) {
        const newDueAt = this.#dueAfterReplacement(owner, input);
        if (isTooLate(newDueAt, expiresAt)) return ['invalid-input'];
        this.#move(Object.assign(owner, { payload, priority, expiresAt, progress: null }), newDueAt);
        return ['replaced', owner];
      }
      if (!isDebounced) return ['known', owner];
    } else if (owner && onDuplicate !== 'again' && !isDebounced && this.now < owner.settledAt + SETTINGS.dedupWindowMs)
      return ['settled', owner];
    if (this.in('ready', 'delayed').length >= SETTINGS.maxWaiting) return ['topic-full'];
    if (owner) owner.isReplaced = true;
    const task: Task = {
      ...{ id: '', messageId, state: 'ready', payload, priority, attempt: 0, maxAttempts, expiresAt, until: 0 },
      ...{ progress: null, settledAt: null, position: ++this.#positions, hasBegun: false, isReplaced: false },
      ...{ enqueuedAt: this.now, heldBy: this.runningWith(input.messageId), mayOvertake: [] },
    };
    this.#move(task, dueAt);
    this.tasks.push(task);
    if (messageId !== null) this.#owners.set(messageId, task);
    return ['new', task];
  }

  #dueAfterReplacement(task: Task, { delayMs, maxDelayMs, onDuplicate }: TaskInput): number {
    const current = task.state === 'delayed' ? task.until : this.now;
    const asked = delayMs === undefined ? current : this.now + delayMs;
    const capped = Math.min(asked, task.enqueuedAt + (maxDelayMs ?? Number.POSITIVE_INFINITY));
    // A debounce never shortens a back-off.
    return onDuplicate === 'debounce' && task.attempt > 0 ? Math.max(current, capped) : capped;
  }

  /** Returns the tasks that the next lease may return. */
  leasable(): readonly Task[] {
    const ready = this.in('ready');
    if (!this.#order.ordered) return ready.filter(({ priority }) => ready.every((other) => other.priority <= priority));
    const isStopped = this.#order.stopAtDead && this.in('dead').length > 0;
    if (isStopped || this.in('leased').length > 0 || this.in('delayed').some(({ hasBegun }) => hasBegun)) return [];
    return ready.filter(({ position, mayOvertake }) =>
      ready.every((other) => other.position >= position || mayOvertake.includes(other)),
    );
  }

  lease(task: Task): void {
    const until = this.now + SETTINGS.leaseMs + GRACE_MS;
    Object.assign(task, { state: 'leased', attempt: task.attempt + 1, hasBegun: true, until });
  }

  fail(task: Task, delayMs: number, isDead: boolean): void {
    if (isDead || task.attempt >= task.maxAttempts) {
      this.end(task, 'dead');
      task.position = ++this.#positions;
    } else Object.assign(task, { state: delayMs > 0 ? 'delayed' : 'ready', until: this.now + delayMs });
  }

  release(task: Task): void {
    Object.assign(task, { state: 'ready', attempt: task.attempt - 1 });
  }

  end(task: Task, state: TaskState): void {
    const until = this.now + (state === 'dead' ? SETTINGS.deadRetentionMs : SETTINGS.retentionMs);
    Object.assign(task, { state, until, settledAt: task.settledAt ?? this.now });
    for (const held of this.tasks.filter(({ heldBy }) => heldBy === task)) {
      held.heldBy = null;
      if (held.state === 'delayed') this.#move(held, held.until);
    }
  }

  cancel(task: Task): string {
    if (!this.isKept(task)) return 'task-not-found';
    if (task.settledAt !== null && task.state !== 'dead') return 'task-settled';
    this.end(task, 'cancelled');
    return 'ok';
  }

  reschedule(task: Task, change: { readonly priority?: number; readonly delayMs?: number }): string {
    if (!this.isKept(task)) return 'task-not-found';
    if (task.state === 'leased') return 'task-leased';
    if (task.settledAt !== null) return 'task-settled';
    const asked = change.delayMs === undefined ? null : this.now + change.delayMs;
    if (asked !== null && isTooLate(asked, task.expiresAt)) return 'invalid-input';
    const dueAt = asked ?? (task.state === 'delayed' ? task.until : this.now);
    task.priority = change.priority ?? task.priority;
    this.#move(task, dueAt);
    return 'ok';
  }

  redrive(task: Task): string {
    if (!this.isKept(task)) return 'task-not-found';
    if (task.state !== 'dead') return 'invalid-input';
    if (task.isReplaced) return 'task-replaced';
    if (task.expiresAt !== null && task.expiresAt <= this.now) return 'task-settled';
    const position = FRONT + ++this.#positions;
    Object.assign(task, { state: 'ready', attempt: 0, settledAt: null, hasBegun: false, position });
    return 'ok';
  }

  purge(forget: boolean): void {
    for (const task of this.in('ready', 'delayed', 'leased', 'dead')) this.end(task, 'cancelled');
    if (forget) this.#owners.clear();
  }

  /** Advances the clock to `time`, and applies the due events in order. */
  goTo(time: number): void {
    const timeOf = ({ state, until, expiresAt, heldBy }: Task): number => {
      const expiry = expiresAt ?? Number.POSITIVE_INFINITY;
      return state === 'ready' || heldBy !== null ? expiry : state === 'delayed' ? Math.min(until, expiry) : until;
    };
    const fellDue: Task[] = [];
    for (;;) {
      const [task] = this.in('ready', 'delayed', 'leased', 'dead').sort((a, b) => timeOf(a) - timeOf(b));
      if (task === undefined || timeOf(task) > time) break;
      this.now = Math.max(this.now, timeOf(task));
      const held = this.tasks.filter(({ heldBy }) => heldBy === task);
      if (task.state === 'leased') this.fail(task, 0, false);
      else if (task.state === 'dead' || (task.expiresAt ?? Number.POSITIVE_INFINITY) <= this.now)
        this.end(task, 'expired');
      else {
        this.#move(task, this.now);
        fellDue.push(task);
      }
      for (const one of held) one.mayOvertake = fellDue.filter(({ until }) => until > this.now - FOUND_DUE_MS);
    }
    this.now = time;
  }

  /** In an ordered topic, a task keeps its position once it has failed. A delayed task gets its position when it is due. */
  #move(task: Task, dueAt: number): void {
    if (!this.#order.ordered || task.attempt === 0) task.hasBegun = false;
    if (task.state === 'delayed' && !task.hasBegun)
      Object.assign(task, { position: ++this.#positions, mayOvertake: [] });
    Object.assign(task, { state: dueAt > this.now || task.heldBy !== null ? 'delayed' : 'ready', until: dueAt });
  }
}
