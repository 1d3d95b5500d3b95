/**
 * The step scheduler shares the event loop between long work and ordinary calls (Q10). Each step of a purge, a search
 * or a service waits here.
 *
 *     turns of the event loop:  │ slice of steps │ rest │ rest │ rest │ slice of steps │ …
 *
 * - **A slice** starts steps one at a time until its time is up. So 100 purges delay a call no more than one does.
 * - **A rest** is a pause without steps. It lasts enough turns for a call to finish, so a call waits for only one
 *   slice. On an idle server, these turns take microseconds.
 * - **On a busy server**, slices grow and rests end early, so that services keep up with the calls.
 * - **Tenants take turns**, by the prefixes of their topics. If a tenant has called lately (is *active*), slices and
 *   steps are short. That keeps its calls fast, but about halves the speed of long work.
 */
import type { Environment } from '../../api/environment.ts';
import { TURNS_OF_A_CALL } from '../../core/bounds.ts';
import { FairLine } from '../../core/fair-line.ts';
import { KNOBS } from '../../core/knobs.ts';
import { nextTurn, type Runtime, restAfter } from '../../core/runtime.ts';

/**
 * The length of a slice: how long steps may run before ordinary calls get the event loop.
 * - `besideTenants`: while a tenant is active.
 * - `usual`: at other times.
 * - `max`: the upper limit on a busy server, where a slice grows to half the time that calls took since the last slice.
 */
const SLICE_MS = { besideTenants: 1, usual: 20, max: 50 };

type StepEnvironment = Pick<Runtime, 'soon' | 'monotonic'> & Pick<Environment, 'isTenantActive'>;

export class StepScheduler {
  readonly #env: StepEnvironment;
  readonly #isRemote: boolean;
  readonly #line = new FairLine<() => void>();
  readonly #loaded: (() => void)[] = [];
  #waiting = 0;
  #isRunning = false;

  constructor(env: StepEnvironment, isRemote: boolean) {
    this.#env = env;
    this.#isRemote = isRemote;
  }

  /** How long steps may run back to back before ordinary calls get the event loop. See `SLICE_MS`. */
  get sliceMs(): number {
    return this.#env.isTenantActive?.() ? SLICE_MS.besideTenants : SLICE_MS.usual;
  }

  /**
   * Whether steps get a lower row limit, so that the calls of an active tenant wait less. Always false on a remote
   * store, where more steps would mean more round trips. There, only the limit `bytes` is lowered.
   */
  get areShort(): boolean {
    return !this.#isRemote && (this.#env.isTenantActive?.() ?? false);
  }

  /** The row limit of a step. */
  get rows(): number {
    return this.areShort ? Math.ceil(KNOBS.stepRows / 4) : KNOBS.stepRows;
  }

  /** The limit for the size of a step's large rows. A single row may exceed it. */
  get bytes(): number {
    if (!this.#env.isTenantActive?.()) return KNOBS.stepBytes;
    return KNOBS.stepBytes / (this.#isRemote ? 4 : 16);
  }

  /**
   * Waits until the next step may run.
   * @param name the topic that the step works for. Omit it if the step holds a resource that tenants share, such as
   * reserved memory. The step then skips its tenant's queue, so other tenants get the resource sooner
   */
  turn(name = ''): Promise<void> {
    this.#add();
    return new Promise((resolve) => this.#line.add(name, resolve));
  }

  /**
   * Waits until a step that has loaded its rows may run. Such a step goes before those that wait in `turn`, because its
   * rows cannot be evicted while it waits.
   */
  resume(): Promise<void> {
    this.#add();
    return new Promise((resolve) => this.#loaded.push(resolve));
  }

  #add(): void {
    this.#waiting++;
    if (!this.#isRunning) void this.#run();
  }

  #startNext(): void {
    this.#waiting--;
    const start = this.#loaded.shift() ?? this.#line.take();
    start();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    const env = this.#env;
    for (let callsMs = 0; this.#waiting > 0;) {
      const begunAt = env.monotonic();
      await this.#slice(Math.min(SLICE_MS.max, Math.max(this.sliceMs, callsMs / 2)));
      // While a tenant is active, first lets the engine commit the slice's changes, which takes two turns of the event
      // loop. That time must not count in `callsMs`, or the next slice would grow.
      if (env.isTenantActive?.()) await nextTurn(env).then(() => nextTurn(env));
      callsMs = await restAfter(env, Math.max(TURNS_OF_A_CALL, env.monotonic() - begunAt));
    }
    this.#isRunning = false;
  }

  /**
   * Starts waiting steps for up to `ms`, each in its own callback. Node runs all pending promise callbacks in between,
   * so the time check sees the whole cost of the previous step, including its SQLite reads.
   */
  #slice(ms: number): Promise<void> {
    const { soon, monotonic } = this.#env;
    const count = Math.min(this.#waiting, KNOBS.stepsPerSlice);
    let [until, left] = [0, count];
    return new Promise((resolve) => {
      const startStep = (): void => {
        if (left === count) until = monotonic() + ms;
        if (left === count || monotonic() < until) this.#startNext();
        if (--left === 0) resolve();
      };
      for (let index = 0; index < count; index++) soon(startStep);
    });
  }
}
