import { setTimeout as sleep } from 'node:timers/promises';
import { Agent } from 'undici';
import type {
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  SettingsPatch,
  SettleRequest,
  SettleResult,
  TaskInput,
  TlsCredentials,
  TopicCounts,
  TopicInfo,
} from '../src/index.ts';
import type { Frontier } from './frontier.ts';

/** Longer than any call asks the server to wait. */
const TIMEOUT_MS = 30_000;

/** The error for one task, if an enqueue call was refused for all tasks. */
interface TaskRefusal {
  readonly code: string;
  readonly message: string;
}

export class ServerError extends Error {
  override readonly name = 'ServerError';
  constructor(
    readonly status: number,
    /** The code of the problem document. */
    readonly code: string,
    detail: string,
    /** One for each task, if an enqueue call was refused for all tasks. */
    readonly refusals: readonly TaskRefusal[] = [],
  ) {
    super(`queue server: ${code} (${status}): ${detail}`);
  }
}

export interface HttpFrontierOptions {
  /** For example `http://127.0.0.1:8080`. */
  readonly server: string;
  /** The API key, for a server that asks for one. Null: none. */
  readonly key: string | null;
  /** The prefix of the topics of this crawl. Crawlers with the same prefix share a frontier. */
  readonly prefix: string;
  /** How long to retry a call if the server cannot be reached, in milliseconds. */
  readonly patienceMs: number;
  /** CA and client certificate for an https server. */
  readonly tls?: TlsCredentials;
}

/**
 * The frontier on a queue server. Every call is safe to repeat: each task has a message id, and each settlement names
 * its lease. If the answer to a lease call is lost, its tasks come back when their leases end.
 */
export class HttpFrontier implements Frontier {
  readonly #options: HttpFrontierOptions;
  readonly #agent: Agent;
  readonly #origin: string;
  readonly #path: string;

  constructor(options: HttpFrontierOptions) {
    const url = new URL(options.server);
    this.#options = options;
    this.#agent = new Agent({ connections: 64, connect: { ...options.tls } });
    this.#origin = url.origin;
    this.#path = url.pathname.replace(/\/$/, '');
  }

  async enqueue(host: string, tasks: readonly TaskInput[]): Promise<readonly EnqueueResult[]> {
    try {
      const answer = await this.#call<{ tasks: EnqueueResult[] }>('POST', `${this.#topic(host)}/tasks`, { tasks });
      return answer.tasks;
    } catch (error) {
      // If all tasks were refused, the server returns an error with the reason for each.
      if (!(error instanceof ServerError) || error.refusals.length !== tasks.length) throw error;
      return error.refusals.map(({ code, message }) => ({ id: null, deduplicated: false, code, detail: message }));
    }
  }

  async lease({ signal, ...request }: LeaseRequest = {}): Promise<readonly LeasedTask[]> {
    const topics = [`${this.#options.prefix}*`];
    const { tasks } = await this.#call<{ tasks: LeasedTask[] }>('POST', '/v1/leases', { ...request, topics }, signal);
    return tasks.map((task) => ({ ...task, topic: task.topic.slice(this.#options.prefix.length) }));
  }

  settle(request: SettleRequest): Promise<SettleResult> {
    return this.#call('POST', '/v1/leases/settle', request);
  }

  async configure(host: string, patch: SettingsPatch): Promise<void> {
    await this.#call('PUT', this.#topic(host), patch);
  }

  async counts(): Promise<TopicCounts> {
    return (await this.#call<TopicInfo>('GET', this.#topic('*'))).counts;
  }

  async drained(timeoutMs: number, signal: AbortSignal): Promise<boolean> {
    const path = `${this.#topic('*')}?drainedWaitMs=${timeoutMs}`;
    return (await this.#call<{ drained: boolean }>('GET', path, undefined, signal)).drained;
  }

  async close(): Promise<void> {
    await this.#agent.destroy();
  }

  #topic(host: string): string {
    return `/v1/topics/${encodeURIComponent(this.#options.prefix + host)}`;
  }

  /** @throws ServerError if the server refuses the call; the network error after `patienceMs` */
  async #call<T>(method: 'GET' | 'POST' | 'PUT', path: string, body?: object, signal?: AbortSignal): Promise<T> {
    const until = performance.now() + this.#options.patienceMs;
    for (let waitMs = 100; ; waitMs = Math.min(waitMs * 2, 5_000)) {
      try {
        return await this.#once<T>(method, path, body, signal);
      } catch (error) {
        const refused = error instanceof ServerError && error.status < 500 && error.status !== 429;
        if (refused || signal?.aborted || performance.now() + waitMs > until) throw error;
        await sleep(waitMs, undefined, signal && { signal });
      }
    }
  }

  async #once<T>(method: 'GET' | 'POST' | 'PUT', path: string, body?: object, signal?: AbortSignal): Promise<T> {
    const response = await this.#agent.request({
      origin: this.#origin,
      path: this.#path + path,
      method,
      headersTimeout: TIMEOUT_MS,
      bodyTimeout: TIMEOUT_MS,
      ...(signal && { signal }),
      headers: {
        ...(this.#options.key !== null && { authorization: `Bearer ${this.#options.key}` }),
        ...(body && { 'content-type': 'application/json' }),
      },
      ...(body && { body: JSON.stringify(body) }),
    });
    const text = await response.body.text();
    if (response.statusCode < 300) return JSON.parse(text) as T;
    throw problemOf(response.statusCode, text);
  }
}

function problemOf(status: number, text: string): ServerError {
  try {
    const {
      code,
      detail,
      errors = [],
    } = JSON.parse(text) as {
      code?: unknown;
      detail?: unknown;
      errors?: readonly (Omit<TaskRefusal, 'code'> & Partial<TaskRefusal>)[];
    };
    const refusals = errors.filter((error): error is TaskRefusal => error.code !== undefined);
    return new ServerError(status, String(code ?? 'unknown'), String(detail ?? ''), refusals);
  } catch {
    return new ServerError(status, 'unknown', text.slice(0, 200));
  }
}
