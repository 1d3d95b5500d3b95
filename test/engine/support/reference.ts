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
}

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

  /** @returns the outcome, and the task that now owns the message id */
  enqueue(input: TaskInput): readonly [outcome: string, task?: Task] {
    const { payload, priority = 5, messageId = null, maxAttempts = SETTINGS.maxAttempts, onDuplicate } = input;
    const expiresAt = input.ttlMs === undefined ? null : this.now + input.ttlMs;
    const isTooLate = (dueAt: number | null) => dueAt !== null && expiresAt !== null && dueAt >= expiresAt;
    let dueAt = input.delayMs ? this.now + input.delayMs : null;
    if (isTooLate(dueAt)) return ['invalid-input'];
    const owner = this.#owners.get(messageId!);
    if (owner?.settledAt === null && onDuplicate === 'replace' && owner.state !== 'leased') {
      if (owner.state === 'delayed' && input.delayMs === undefined) dueAt = owner.until;
      if (isTooLate(dueAt)) return ['invalid-input'];
      this.#move(Object.assign(owner, { payload, priority, expiresAt, progress: null }), dueAt);
      return ['replaced', owner];
    }
    if (owner?.settledAt === null) return ['known', owner];
    if (owner && onDuplicate !== 'again' && this.now < owner.settledAt! + SETTINGS.dedupWindowMs)
      return ['settled', owner];
    if (this.in('ready', 'delayed').length >= SETTINGS.maxWaiting) return ['topic-full'];
    if (owner) owner.isReplaced = true;
    const task: Task = {
      ...{ id: '', messageId, state: 'ready', payload, priority, attempt: 0, maxAttempts, expiresAt, until: 0 },
      ...{ progress: null, settledAt: null, position: ++this.#positions, hasBegun: false, isReplaced: false },
    };
    this.#move(task, dueAt);
    this.tasks.push(task);
    if (messageId !== null) this.#owners.set(messageId, task);
    return ['new', task];
  }

  /** Returns the tasks that the next lease may return. */
  leasable(): readonly Task[] {
    const ready = this.in('ready');
    if (!this.#order.ordered) return ready.filter(({ priority }) => ready.every((other) => other.priority <= priority));
    const isStopped = this.#order.stopAtDead && this.in('dead').length > 0;
    if (isStopped || this.in('leased').length > 0 || this.in('delayed').some(({ hasBegun }) => hasBegun)) return [];
    return ready.sort((a, b) => a.position - b.position).slice(0, 1);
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
    if (asked !== null && task.expiresAt !== null && asked >= task.expiresAt) return 'invalid-input';
    const dueAt = asked ?? (task.state === 'delayed' ? task.until : this.now);
    task.priority = change.priority ?? task.priority;
    this.#move(task, dueAt > this.now ? dueAt : null);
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
    const timeOf = ({ state, until, expiresAt }: Task): number => {
      const expiry = expiresAt ?? Number.POSITIVE_INFINITY;
      return state === 'ready' ? expiry : state === 'delayed' ? Math.min(until, expiry) : until;
    };
    for (;;) {
      const [task] = this.in('ready', 'delayed', 'leased', 'dead').sort((a, b) => timeOf(a) - timeOf(b));
      if (task === undefined || timeOf(task) > time) break;
      this.now = Math.max(this.now, timeOf(task));
      if (task.state === 'leased') this.fail(task, 0, false);
      else if (task.state === 'dead' || (task.expiresAt ?? Number.POSITIVE_INFINITY) <= this.now)
        this.end(task, 'expired');
      else this.#move(task, null);
    }
    this.now = time;
  }

  /** In an ordered topic, a task keeps its position once it was leased. A delayed task gets its position when it is due. */
  #move(task: Task, dueAt: number | null): void {
    if (!this.#order.ordered) task.hasBegun = false;
    if (task.state === 'delayed' && !task.hasBegun) task.position = ++this.#positions;
    Object.assign(task, dueAt === null ? { state: 'ready' } : { state: 'delayed', until: dueAt });
  }
}
