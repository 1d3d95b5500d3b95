/** Runs load clients as child processes, and merges their events into one history. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { POLL_MS } from '../../../support/server-process.ts';
import { type Event, History } from './history.ts';
import type { LoadOptions } from './load.ts';

const LOAD = fileURLToPath(new URL('load.ts', import.meta.url));

/** A client process, which a scenario can kill or pause. */
export interface Client {
  readonly name: string;
  readonly child: ChildProcess;
  /** Kills the client with SIGKILL. Its tasks return when their leases expire. */
  kill(): Promise<void>;
}

/** The number of unsettled tasks that a failure report describes. */
const ABOUT_TASKS = 3;
const ASK_MS = 10_000;

const topicOf = (id: string): string => encodeURIComponent(id.slice(0, id.indexOf('#')));

type Listener = (event: Event) => void;

const DEFAULTS = { topics: 1, tasksPerSecond: 0, batch: 5, workers: 1, leaseMs: 20_000, workMs: 0, padBytes: 0 };

export class Clients {
  readonly history = new History();
  readonly #urls: readonly string[];
  readonly #prefix: string;
  readonly #clients = new Map<string, Client>();
  readonly #listeners = new Set<Listener>();
  readonly #waiters = new Set<() => void>();
  #failure: Error | null = null;

  /**
   * @param prefix the prefix of all topic names
   * @param urls the servers, which each client calls round robin
   */
  constructor(prefix: string, urls: readonly string[]) {
    this.#prefix = prefix;
    this.#urls = urls;
  }

  start(name: string, options: Partial<LoadOptions>): Client {
    const given: LoadOptions = {
      ...DEFAULTS,
      keys: false,
      prefix: this.#prefix,
      urls: this.#urls,
      ...options,
      name,
    };
    const args = ['--import', 'tsx', LOAD, JSON.stringify(given)];
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
    const client = { name, child, kill: () => this.#end(client, 'SIGKILL') };
    this.#clients.set(name, client);
    createInterface({ input: child.stdout! }).on('line', (line) => this.#read(line));
    child.once('exit', (code) => {
      if (code !== 0 && this.#clients.has(name)) this.#failure = new Error(`client ${name} ended with ${code}`);
      this.#notifyWaiters();
    });
    return client;
  }

  #read(line: string): void {
    let event: Event;
    try {
      event = JSON.parse(line) as Event;
    } catch {
      // A killed client may leave half a line.
      return;
    }
    this.history.add(event);
    for (const listener of this.#listeners) listener(event);
    this.#notifyWaiters();
  }

  #notifyWaiters(): void {
    for (const check of this.#waiters) check();
  }

  /** Waits until the history satisfies `fits`. After `timeoutMs`, rejects with an error that names `what`. */
  until(what: string, timeoutMs: number, fits: (history: History) => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const end = (act: () => void): void => {
        this.#waiters.delete(check);
        clearTimeout(timer);
        act();
      };
      const check = (): void => {
        try {
          if (this.#failure !== null) throw this.#failure;
          if (fits(this.history)) end(resolve);
        } catch (error) {
          end(() => reject(error));
        }
      };
      const timer = setTimeout(() => {
        end(() => reject(new Error(`${what}: not within ${timeoutMs / 1_000} s; ${this.#summary()}`)));
      }, timeoutMs);
      this.#waiters.add(check);
      check();
    });
  }

  /** Waits until `count` more tasks are acknowledged. */
  acknowledge(count: number, timeoutMs: number): Promise<void> {
    const target = this.history.acknowledged + count;
    return this.until(`${count} acknowledgements`, timeoutMs, ({ acknowledged }) => acknowledged >= target);
  }

  /** Passes each new event to the listener. Returns a function that removes it. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Stops the producers, and waits until all acknowledged tasks are settled or `timeoutMs` has passed. */
  async drain(timeoutMs: number): Promise<void> {
    for (const { child } of this.#clients.values()) child.kill('SIGUSR1');
    await this.until('acknowledgement of the rest', timeoutMs, ({ finished }) => finished >= this.#clients.size);
    const deadline = performance.now() + timeoutMs;
    const isDrained = (history: History) => history.open().every(({ isSettling }) => isSettling);
    await this.until('settlement', timeoutMs, isDrained).catch(() => {});
    // A killed worker may have settled tasks without reporting it, so ask the server for their state.
    while (this.history.open().length > 0 && performance.now() < deadline) {
      await this.#askForRest();
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  async #askForRest(): Promise<void> {
    for (const { id, taskId } of this.history.open()) {
      const task = await this.#ask(`/v1/topics/${topicOf(id)}/tasks/${encodeURIComponent(taskId)}`);
      if (task !== null) this.history.add({ kind: 'found', id, state: (task as { state: string }).state });
    }
  }

  /** Describes a few unsettled tasks as each server sees them, for debugging. */
  async aboutOpen(): Promise<readonly string[]> {
    const lines: string[] = [];
    for (const { id, taskId } of this.history.open().slice(0, ABOUT_TASKS)) {
      const paths = [
        `/v1/topics/${topicOf(id)}/tasks/${encodeURIComponent(taskId)}`,
        `/v1/admin/topics/${topicOf(id)}/cursors`,
      ];
      for (const path of paths) {
        for (const url of this.#urls) lines.push(`${url}${path}: ${JSON.stringify(await this.#ask(path, url))}`);
      }
    }
    return lines;
  }

  /** Sends a GET request. Returns null if it fails. */
  async #ask(path: string, url = this.#urls[0]!): Promise<unknown> {
    const answer = await fetch(url + path, { signal: AbortSignal.timeout(ASK_MS) }).catch(() => null);
    return answer?.ok ? answer.json() : null;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#clients.values()].map((client) => this.#end(client, 'SIGTERM')));
  }

  async #end({ name, child }: Client, signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    this.#clients.delete(name);
    if (child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'close');
    child.kill('SIGCONT');
    child.kill(signal);
    await ended;
  }

  #summary(): string {
    return JSON.stringify(this.history.verdict());
  }
}
