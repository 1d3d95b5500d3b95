/**
 * Access control. Each route declares its allowed callers in `config.access`, or the server does not start. If a route
 * accepts keys with prefixes, its handler must use `request.caller.queue`, which is scoped to those prefixes.
 */
import type { FastifyRequest } from 'fastify';
import type { Keyring } from '../../api/keys.ts';
import type { Queue } from '../../api/queue.ts';
import { type KeyRow, mayUse, narrowPrefix, type Role } from '../../core/api-key.ts';
import { QueueError, show } from '../../core/errors.ts';
import { PEER_KEY_HEADER, type PeerAnswers } from '../../core/wire.ts';
import type { App, RouteContext } from '../app.ts';
import type { Account } from '../overload/key-accounts.ts';
import { RateLimits } from '../overload/rate-limits.ts';
import { ScopedQueue, type TopicQueue } from './scoped-queue.ts';

/** The allowed callers of a route. */
export type Access =
  /** Any caller, also without a key. */
  | 'open'
  /** Other servers on the same store. The route itself checks their secret. */
  | 'servers'
  /** Callers with an API key. */
  | {
      /** The key needs at least one of these roles. */
      readonly roles: readonly Role[];
      /** Whether the key must be for all topics, because the answer contains data about all of them. */
      readonly allTopics?: boolean;
    };

/** The sender of a request. */
export interface Caller {
  /** The caller's API key. Null if the server or the route requires no key. */
  readonly key: KeyRow | null;
  /** Records how much of each budget the key holds. */
  readonly account: Account;
  /** When the key was checked, on the monotonic clock. */
  readonly since: number;
  /** The queue, limited to the topics of the key. */
  readonly queue: TopicQueue;
  /** Checks the key again, after a wait. @throws QueueError `unauthenticated` if it was revoked or has expired */
  recheck(): Promise<void>;
}

declare module 'fastify' {
  interface FastifyContextConfig {
    access?: Access;
  }
  interface FastifyRequest {
    caller: Caller;
    /**
     * The error to send if access is denied. `admitRequests` sends it in the time slice of the caller's key, so a flood
     * of denials delays no other key.
     */
    denial: QueueError | null;
  }
}

/**
 * If a read has run longer than this, the server refreshes its cache of keys and rechecks the key before it answers.
 */
const LONG_MS = 1_000;

/**
 * Adds hooks that authenticate and authorize each request before its body is read. Call this before adding routes.
 * @param keys null: the server requires no keys, and allows every call
 */
export function controlAccess(
  app: App,
  { budgets, keyScheduler }: RouteContext,
  queue: Queue,
  keys: Keyring | null,
  peers?: PeerAnswers,
): void {
  const { accounts } = budgets;
  // If the server requires keys, callers without one see no topics.
  const seen = keys === null ? queue : new ScopedQueue(queue, []);
  const anybody: Caller = { key: null, account: accounts.anonymous, since: 0, queue: seen, recheck: async () => {} };
  const rateLimits = new RateLimits();
  const views = new WeakMap<Account, TopicQueue>();

  const queueOf = (key: KeyRow): TopicQueue => {
    const account = accounts.of(key);
    let view = views.get(account);
    if (view === undefined) {
      const turn = (isRead: boolean) => keyScheduler.resume(account, isRead);
      const ofKey = queue.onBehalfOf?.({ id: key.id, share: account.share, turn }) ?? queue;
      view = key.prefixes === null ? ofKey : new ScopedQueue(ofKey, key.prefixes);
      views.set(account, view);
    }
    return view;
  };

  app.addHook('onRoute', ({ url, method, config }) => {
    if (config?.access === undefined && !isDocs(url)) {
      throw new Error(`${method} ${url} does not declare who can call it; set config.access`);
    }
  });

  app.decorateRequest('caller');
  app.decorateRequest('denial', null);
  app.addHook('onRequest', (request, _reply, done) => {
    request.caller = anybody;
    done();
  });
  if (keys === null) return;
  app.addHook('onRequest', async (request, reply) => {
    const access = accessOf(request);
    if (access === 'servers') {
      const key = forwardedKey(request, keys, peers);
      if (key !== null) request.caller = { ...anybody, key, account: accounts.of(key) };
    }
    if (typeof access === 'string') return;
    const key = await keys.check(bearerOf(request.headers.authorization));
    if (key === null) {
      request.denial = unauthenticated();
      return;
    }
    request.caller = {
      key,
      account: accounts.of(key),
      since: performance.now(),
      queue: queueOf(key),
      recheck: async () => {
        if (!(await keys.isValid(key))) throw unauthenticated();
      },
    };
    const denial = denialOf(key, access);
    const waitMs = denial === null && isAboutHeldLeases(request) ? 0 : rateLimits.take(key, performance.now());
    if (waitMs > 0) reply.header('retry-after', Math.ceil(waitMs / 1000));
    request.denial = waitMs > 0 ? new QueueError('rate-limited', rateText(key)) : denial;
  });
  // Checks the key again after the body has arrived. A caller could delay its body until after the key's revocation.
  app.addHook('preHandler', (request, _reply, done) => {
    const { key } = request.caller;
    done(key === null || accessOf(request) === 'servers' || keys.isValidInCache(key) ? undefined : unauthenticated());
  });
  // Checks the key again before answering a read. Writes are exempt: the caller must learn that its change was made.
  app.addHook('preSerialization', async (request, reply, payload) => {
    const { key, since, recheck } = request.caller;
    if (key === null || !['GET', 'HEAD'].includes(request.method) || reply.statusCode >= 400) return payload;
    if (performance.now() - since > LONG_MS || !keys.isValidInCache(key)) await recheck();
    return payload;
  });
}

/**
 * Whether a call settles, extends or watches leases, or is a worker's presence request. These calls are exempt from
 * rate limits, because refusing them would make healthy tasks lose their leases. `KeyScheduler` still keeps a flood of
 * them from delaying other keys (Q10).
 */
const isAboutHeldLeases = ({ routeOptions }: FastifyRequest): boolean =>
  routeOptions.url?.startsWith('/v1/leases/') === true;

/** Whether a request carries the secret of the servers on this store. */
export const isFromPeer = ({ headers: { authorization } }: FastifyRequest, peers: PeerAnswers | undefined): boolean =>
  peers !== undefined &&
  authorization?.startsWith('Bearer ') === true &&
  peers.knows(authorization.slice('Bearer '.length));

/**
 * Returns the API key of the client whose call a peer has forwarded, or null. The peer has already authenticated the
 * client. This server needs the key only to charge the call to the key's account (Q10).
 */
function forwardedKey(request: FastifyRequest, keys: Keyring, peers: PeerAnswers | undefined): KeyRow | null {
  const id = request.headers[PEER_KEY_HEADER];
  return typeof id === 'string' && isFromPeer(request, peers) ? keys.cached(id) : null;
}

/**
 * Returns the access rule of a request's route. Unknown paths need no key, because the documentation is public anyway.
 */
function accessOf({ is404, routeOptions: { url, config } }: FastifyRequest): Access {
  if (is404 || isDocs(url ?? '')) return config.access ?? 'open';
  if (config.access === undefined) throw new QueueError('forbidden');
  return config.access;
}

/** Whether the URL belongs to Swagger UI, whose routes declare no access rule. */
const isDocs = (url: string): boolean => url === '/docs' || url.startsWith('/docs/');

/** Returns the bearer token, or ''. The empty token goes through the same check as a wrong key. */
const bearerOf = (authorization = ''): string => /^Bearer +(\S+) *$/i.exec(authorization)?.[1] ?? '';

/**
 * Makes the error for a missing or invalid key. The text never varies, so an attacker cannot learn which keys exist.
 */
const unauthenticated = (): QueueError =>
  new QueueError(
    'unauthenticated',
    'This call needs a valid API key: missing, wrong, expired and revoked keys are refused; for example: Authorization: Bearer ebb_…',
  );

function denialOf({ roles, prefixes }: KeyRow, access: Exclude<Access, string>): QueueError | null {
  if (!access.roles.some((role) => roles.includes(role))) {
    const wanted = access.roles.join(' or ');
    return new QueueError(
      'forbidden',
      `This call needs a key with the role ${wanted}; this key has ${roles.join(', ')}`,
    );
  }
  if (access.allTopics && prefixes !== null) {
    return new QueueError('forbidden', 'This call needs a key for all topics; this key is limited by prefixes');
  }
  return null;
}

/**
 * Refuses a lease call whose topics are all outside the key's prefixes. Such a call could never get a task.
 * @param topics the requested topics and prefixes. Default: all topics of the key
 * @throws QueueError `forbidden`
 */
export function mayLease(key: KeyRow | null, topics: readonly string[] | undefined): void {
  if (key === null || key.prefixes === null || topics === undefined) return;
  const { prefixes } = key;
  const isInside = (topic: string): boolean =>
    topic.endsWith('*') ? narrowPrefix(prefixes, topic.slice(0, -1)).length > 0 : mayUse(prefixes, topic);
  if (topics.some(isInside)) return;
  throw new QueueError(
    'forbidden',
    `This key is for topics whose names begin with ${prefixes.map(show).join(' or ')}, and none of ${show(topics)} does`,
  );
}

const rateText = ({ rate }: KeyRow): string =>
  `This key allows ${rate!.perSecond} request${rate!.perSecond === 1 ? '' : 's'} a second to each server, and up to ${rate!.burst} at once`;
