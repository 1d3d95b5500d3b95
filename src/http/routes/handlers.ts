/**
 * The hand-written handlers. An operation needs one if the HTTP server answers it without the queue, or adds something
 * to the queue's method: a budget, a header, or an HTTP-only field. Handlers get validated arguments, with bytes
 * already decoded.
 */
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { Keyring } from '../../api/keys.ts';
import type { FullArgs, HttpOperation, NamesWith, Output } from '../../api/operations/index.ts';
import type { EnqueueResult, Queue } from '../../api/queue.ts';
import { ROLES } from '../../core/api-key.ts';
import { nullIf, QueueError } from '../../core/errors.ts';
import { carrying, contextOfHeaders } from '../../telemetry/trace-context.ts';
import type { App, RouteContext } from '../app.ts';
import { mayLease } from '../auth/access.ts';
import { checkRepetition } from '../delivery/idempotency.ts';
import { Leasing } from '../delivery/leasing.ts';
import type { TaskIssue } from '../errors/problem.ts';
import { DepartedServers } from '../observability/departed-servers.ts';

type HandlersOf<Names extends HttpOperation> = {
  readonly [N in Names]: (request: FastifyRequest, reply: FastifyReply, ...args: FullArgs<N>) => Promise<Output<N>>;
};
type NeedsHandler = NamesWith<{ route: 'server' | 'custom' }>;
export type Handlers = HandlersOf<NeedsHandler> & Partial<HandlersOf<Exclude<HttpOperation, NeedsHandler>>>;

/** Makes all hand-written handlers. @param keys null if the server requires no keys */
export const handlersOf = (app: App, context: RouteContext, queue: Queue, keys: Keyring | null): Handlers => ({
  ...taskHandlers,
  ...leaseHandlers(context),
  ...topicHandlers(context),
  ...keyHandlers(context, keys),
  ...serverHandlers(app, queue),
});

const taskHandlers: HandlersOf<'enqueue' | 'enqueueMany' | 'tasks'> = {
  async enqueue({ admission, headers, caller: { queue } }, _reply, topic, { tasks: inputs }) {
    admission.enqueues(inputs.length);
    const idempotencyKey = headers['idempotency-key'] as string | undefined;
    const trace = contextOfHeaders(headers);
    const isNewKey = idempotencyKey !== undefined && !(await checkRepetition(queue, topic, idempotencyKey, inputs));
    const tasks = await queue.enqueue(
      topic,
      trace === null ? inputs : carrying(inputs, trace),
      idempotencyKey === undefined ? undefined : { idempotencyKey },
    );
    throwIfAllRefused(tasks);
    // The Idempotency-Key seemed new, but the queue has deduplicated a task by it. So the key was already used: by a
    // concurrent call, or by an earlier call whose first task is gone. Compares all payloads with those of that call.
    if (isNewKey && tasks.some(({ deduplicated }, at) => deduplicated && inputs[at]!.messageId === undefined))
      await checkRepetition(queue, topic, idempotencyKey, inputs, false);
    return { tasks };
  },

  async enqueueMany({ admission, headers, caller: { queue } }, _reply, { tasks, producer }) {
    admission.enqueues(tasks.length);
    const trace = contextOfHeaders(headers);
    return { tasks: await queue.enqueueMany(trace === null ? tasks : carrying(tasks, trace), { producer }) };
  },

  async tasks({ caller: { queue }, query, admission }, _reply, topic, request) {
    const { messageId, ...others } = query as { readonly messageId?: string };
    if (messageId === undefined) return admission.runInSlot('other', () => queue.tasks(topic, request));
    if (Object.keys(others).length > 0) {
      const message = `messageId cannot be combined with ${Object.keys(others).join(', ')}; for example: ?messageId=order-17`;
      throw new QueueError('invalid-input', `query: ${message}`, [{ path: '/messageId', message }]);
    }
    const find = () => queue.taskByMessageId(topic, messageId).catch(nullIf('task-not-found'));
    const task = await admission.runInSlot('other', find);
    return { tasks: task === null ? [] : [task] };
  },
};

function leaseHandlers(context: RouteContext): HandlersOf<'lease' | 'settle' | 'presence'> {
  const leasing = new Leasing(context);
  return {
    async lease({ caller }, reply, request) {
      mayLease(caller.key, request.topics);
      const lease = (signal?: AbortSignal) => leasing.lease(reply, caller, request, signal);
      const poll = (signal: AbortSignal) => context.keyScheduler.untilPaused(caller.account, signal, lease);
      return { tasks: await (request.waitMs ? context.waits.during(reply, poll) : lease()) };
    },
    settle({ admission, caller }, _reply, request) {
      admission.writes(Object.values(request).flat().length);
      return caller.queue.settle(request);
    },
    presence: ({ caller }, reply, request) => context.presence.stay(reply, caller, request) as Promise<never>,
  };
}

const topicHandlers = ({ waits }: RouteContext): HandlersOf<'topic'> => ({
  async topic({ caller: { queue }, query, admission }, reply, topic) {
    const { drainedWaitMs: timeoutMs } = query as { readonly drainedWaitMs?: number };
    if (timeoutMs === undefined) return admission.runInSlot('other', () => queue.topic(topic));
    admission.awaitsResult();
    return waits.during(reply, async (signal) => {
      const drained = await queue.drained(topic, { timeoutMs, signal });
      return { ...(await queue.topic(topic)), drained };
    });
  },
});

function keyHandlers(
  { log }: RouteContext,
  keys: Keyring | null,
): HandlersOf<'me' | 'createKey' | 'listKeys' | 'revokeKey'> {
  /**
   * Returns the keyring, or throws `forbidden` if the server requires no keys. Without this check, anyone could create
   * a key on an open server, and keep access after the operator turns keys on.
   */
  const keyring = (): Keyring => {
    if (keys !== null) return keys;
    throw new QueueError(
      'forbidden',
      'This server does not require keys, and therefore manages none; start it with EBBMARK_REQUIRE_KEYS=on, or use `ebbmark keys` with --store',
    );
  };
  return {
    me: async ({ caller: { key } }) => ({
      requiresKeys: keys !== null,
      name: key?.name ?? null,
      roles: key?.roles ?? ROLES,
      prefixes: key?.prefixes ?? null,
      expiresAt: key?.expiresAt ?? null,
    }),
    async createKey({ caller }, _reply, input) {
      const created = await keyring().createKey(input);
      log?.info({ key: created.id, name: created.name, by: caller.key?.id }, 'made an API key');
      return created;
    },
    listKeys: (_request, _reply, page) => keyring().listKeys(page),
    async revokeKey({ caller }, _reply, id) {
      const revoked = await keyring().revokeKey(id);
      log?.info({ key: revoked.id, name: revoked.name, by: caller.key?.id }, 'revoked an API key');
      return revoked;
    },
  };
}

const POLL_SERVERS_MS = 10_000;

function serverHandlers(app: App, queue: Queue): HandlersOf<'servers'> {
  const departed = new DepartedServers(queue);
  // Polls in the background, so that `departed` notices a departure even if no client lists the servers.
  const poll = (): void => void departed.servers().catch(() => {});
  poll();
  const timer = setInterval(poll, POLL_SERVERS_MS).unref();
  app.addHook('onClose', async () => clearInterval(timer));
  return {
    servers: async () => ({ servers: await departed.servers(), gone: departed.gone }),
  };
}

/** If all tasks of a call are refused with one of these codes, the call fails with that code. */
const SHARED_CODES = ['payload-too-large', 'topic-full', 'store-full'] as const;

/** Fails an enqueue that stored nothing. Otherwise a caller that checks only the status would see a success. */
function throwIfAllRefused(results: readonly EnqueueResult[]): void {
  const issues: TaskIssue[] = [];
  for (const [index, result] of results.entries()) {
    if (result.id !== null) return;
    issues.push({ path: `/tasks/${index}`, message: result.detail, code: result.code });
  }
  const [first] = issues;
  if (first === undefined) return;
  const code = SHARED_CODES.find((shared) => issues.every((issue) => issue.code === shared)) ?? 'invalid-input';
  const what = issues.length === 1 ? 'The task was refused' : `All ${issues.length} tasks were refused; first reason`;
  throw new QueueError(code, `${what}: ${first.message}`, issues);
}
