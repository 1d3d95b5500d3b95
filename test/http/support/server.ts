/** Starts a real server with a SQLite store, and calls it with a client that sends paths and bodies unchanged. */

import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Dispatcher, Pool } from 'undici';
import { afterAll, expect, onTestFinished } from 'vitest';
import type { Environment } from '../../../src/api/environment.ts';
import type { KeyInput, NewKey } from '../../../src/api/keys.ts';
import { ROLES } from '../../../src/core/api-key.ts';
import type { TlsCredentials } from '../../../src/core/tls.ts';
import { createServer, type HttpServer, type ServerOptions } from '../../../src/http/server.ts';
import { openLocalQueue } from '../../../src/open.ts';

export interface Answer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly text: string;
  // biome-ignore lint/suspicious/noExplicitAny: tests look into answers of every shape
  readonly json: any;
}

export interface CallOptions {
  readonly body?: unknown;
  /** Raw bytes to send in place of `body`. */
  readonly raw?: string | Uint8Array;
  readonly headers?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
}

export interface TestServer {
  readonly url: string;
  readonly port: number;
  readonly queue: Awaited<ReturnType<typeof openLocalQueue>>;
  readonly server: HttpServer;
  /** Sends a request; the path goes out as it is. */
  call(method: string, path: string, options?: CallOptions): Promise<Answer>;
  get(path: string): Promise<Answer>;
  post(path: string, body?: unknown, headers?: Readonly<Record<string, string>>): Promise<Answer>;
  /** Puts tasks into a topic. @returns their ids */
  enqueue(topic: string, ...tasks: readonly object[]): Promise<string[]>;
  /** Leases from a topic. */
  // biome-ignore lint/suspicious/noExplicitAny: as above
  lease(topic: string, more?: object): Promise<any[]>;
  settle(request: object): Promise<Answer>;
  /** Creates an API key. By default it has all roles, for all topics. */
  newKey(input?: Partial<KeyInput>): Promise<NewKey>;
  /** Checks that the server still enqueues, leases and acks a task. */
  expectAlive(): Promise<void>;
  close(): Promise<void>;
}

export const topicPath = (topic: string): string => `/v1/topics/${encodeURIComponent(topic)}`;
export const tasksPath = (topic: string): string => `${topicPath(topic)}/tasks`;

export type TestServerOptions = ServerOptions & {
  readonly needsKeys?: boolean;
  readonly environment?: Environment;
};

/**
 * @param routes adds the test's own routes
 * @param tls the client's credentials, if the server uses TLS
 */
export async function startServer(
  { needsKeys, environment, ...options }: TestServerOptions = {},
  routes: (app: HttpServer['app']) => void = () => {},
  tls: TlsCredentials = {},
): Promise<TestServer> {
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-http-'));
  const queue = await openLocalQueue({
    store: `sqlite:${join(directory, 'queue.db')}`,
    ...(environment && { environment }),
  });
  const server = await createServer(queue, { ...options, ...(needsKeys && { keys: queue.keys }) });
  routes(server.app);
  const url = await server.listen('127.0.0.1', 0);
  const pool = new Pool(url, { connections: 8, connect: { ...tls } });
  let alive = 0;

  const call = async (
    method: string,
    path: string,
    { body, raw, headers, signal }: CallOptions = {},
  ): Promise<Answer> => {
    const content = raw ?? (body === undefined ? null : JSON.stringify(body));
    const response = await pool.request({
      method: method as Dispatcher.HttpMethod,
      path,
      headers: { ...(content === null ? {} : { 'content-type': 'application/json' }), ...headers },
      body: content,
      signal: signal ?? null,
    });
    const text = await response.body.text();
    const json = /json/.test(String(response.headers['content-type'])) && text !== '' ? JSON.parse(text) : undefined;
    return { status: response.statusCode, headers: response.headers, text, json };
  };
  const test: TestServer = {
    url,
    port: Number(new URL(url).port),
    queue,
    server,
    call,
    get: (path) => call('GET', path),
    post: (path, body, headers = {}) => call('POST', path, { body, headers }),
    async enqueue(topic, ...tasks) {
      const answer = await call('POST', tasksPath(topic), { body: { tasks } });
      expect(answer.status, answer.text).toBe(201);
      return answer.json.tasks.map((task: { id: string }) => task.id);
    },
    async lease(topic, more = {}) {
      const answer = await call('POST', '/v1/leases', { body: { topics: [topic], ...more } });
      expect(answer.status, answer.text).toBe(200);
      return answer.json.tasks;
    },
    settle: (request) => call('POST', '/v1/leases/settle', { body: request }),
    newKey: (input = {}) => queue.keys.createKey({ name: 'test', roles: ROLES, ...input }),
    async expectAlive() {
      const topic = `alive-${alive++}`;
      const [id] = await test.enqueue(topic, { payload: alive });
      const [task] = await test.lease(topic);
      expect(task).toMatchObject({ topic, id, payload: alive });
      const settled = await test.settle({ ack: [{ leaseId: task.leaseId }] });
      expect(settled.json.ack).toEqual([{ leaseId: task.leaseId, ok: true }]);
    },
    async close() {
      await pool.destroy();
      await server.stop(0);
      await queue.stop();
      await rm(directory, { recursive: true, force: true });
    },
  };
  return test;
}

/** Starts a server that closes when the current test ends. */
export async function serverForTest(...args: Parameters<typeof startServer>): Promise<TestServer> {
  const server = await startServer(...args);
  onTestFinished(server.close);
  return server;
}

/** Starts a server that closes after the last test of the file. Call it at the top level. */
export async function serverForFile(...args: Parameters<typeof startServer>): Promise<TestServer> {
  const server = await startServer(...args);
  afterAll(server.close);
  return server;
}

/** Returns the header that sends an API key. */
export const bearer = (key: string) => ({ authorization: `Bearer ${key}` });

/** Returns the head of a request with a JSON body. `line` is the method and the path. */
export const rawHead = (line: string, ...headers: readonly string[]): string =>
  [`${line} HTTP/1.1`, 'Host: localhost', 'Content-Type: application/json', ...headers, '', ''].join('\r\n');

/** Returns the text of a POST request with a JSON body. A larger `length` leaves the request incomplete. */
export const rawPost = (path: string, body: string, length = Buffer.byteLength(body)): string =>
  rawHead(`POST ${path}`, `Content-Length: ${length}`) + body;

export const rawGet = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;

/** Checks that an answer is a problem document with this code. */
export function expectProblem(answer: Answer, status: number, code: string): void {
  expect({ status: answer.status, code: answer.json?.code }, answer.text).toEqual({ status, code });
  expect(answer.headers['content-type']).toBe('application/problem+json');
  expect(answer.json).toMatchObject({
    type: `/docs/errors#${code}`,
    status,
    title: expect.any(String),
    detail: expect.any(String),
  });
  // The answer must not reveal a stack trace or a file path.
  expect(answer.text).not.toMatch(/\bat .*\.[jt]s:|node_modules|src\//);
}

/** A TCP connection to the server, for tests that write their own HTTP. */
export interface RawConnection {
  readonly socket: net.Socket;
  /** The text received so far. */
  received(): string;
  /** Resolves once the received text matches. Rejects if the connection closes first. */
  until(pattern: RegExp): Promise<string>;
  /** Resolves with everything once the server has closed. */
  readonly closed: Promise<string>;
}

export async function connectRaw(port: number): Promise<RawConnection> {
  const socket = net.connect(port, '127.0.0.1');
  let text = '';
  socket.setEncoding('utf8');
  socket.on('data', (chunk: string) => {
    text += chunk;
  });
  socket.on('error', () => {});
  const closed = new Promise<string>((resolve) => socket.once('close', () => resolve(text)));
  await once(socket, 'connect');
  return {
    socket,
    received: () => text,
    closed,
    until: (pattern) =>
      new Promise((resolve, reject) => {
        const look = () => {
          if (!pattern.test(text)) return;
          socket.off('data', look);
          resolve(text);
        };
        socket.on('data', look);
        void closed.then(() => reject(new Error(`closed before ${pattern}: ${text}`)));
        look();
      }),
  };
}

/** Sends bytes on a new connection, which closes when the current test ends. */
export async function sendRaw(port: number, bytes: string | Uint8Array): Promise<RawConnection> {
  const raw = await connectRaw(port);
  onTestFinished(() => void raw.socket.destroy());
  raw.socket.write(bytes);
  return raw;
}

/** Checks a condition in each round of the event loop until it holds. The test's time-out ends the loop. */
export async function eventually(holds: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await holds())) await new Promise((resolve) => setImmediate(resolve));
}
