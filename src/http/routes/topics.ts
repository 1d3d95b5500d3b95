import { Ref } from '../../api/schemas/schema.ts';
import { NoQuery } from '../../api/schemas/service.ts';
import { SettingsBody } from '../../api/schemas/topic-settings.ts';
import {
  PurgeQuery,
  Topic,
  TopicAnswer,
  TopicPage,
  TopicQuery,
  TopicsParams,
  TopicsQuery,
} from '../../api/schemas/topics.ts';
import { QueueError } from '../../core/errors.ts';
import type { App, RouteContext } from '../app.ts';
import { ANY_ROLE } from '../auth/access.ts';
import type { TopicQueue } from '../auth/scoped-queue.ts';

const tags = ['topics'];

/** Calls for topics. */
export function topicRoutes(app: App, { waits }: RouteContext): void {
  app.get(
    '/v1/topics',
    {
      schema: {
        operationId: 'listTopics',
        summary: 'List topics by name',
        tags,
        querystring: TopicsQuery,
        response: { 200: TopicPage },
      },
      config: { access: ANY_ROLE },
    },
    (request) => request.caller.queue.topics(request.query),
  );

  app.get(
    '/v1/topics/:topic',
    {
      schema: {
        operationId: 'getTopic',
        summary: 'Read the counts and settings of a topic or a prefix. Can wait until it is empty',
        tags,
        params: TopicsParams,
        querystring: TopicQuery,
        response: { 200: TopicAnswer },
      },
      config: { access: ANY_ROLE, docs: { codes: ['topic-invalid', 'topic-not-found'] } },
    },
    async (request, reply) => {
      const { topic } = request.params;
      const timeoutMs = request.query.drainedWaitMs;
      const { queue } = request.caller;
      if (timeoutMs === undefined) return queue.topic(topic);
      request.admission.awaitsResult();
      return waits.during(reply, async (signal) => {
        const drained = await queue.drained(topic, { timeoutMs, signal });
        return { ...(await queue.topic(topic)), drained };
      });
    },
  );

  app.put(
    '/v1/topics/:topic',
    {
      schema: {
        operationId: 'configureTopic',
        summary: 'Change the settings of a topic or a prefix',
        description:
          'Absent settings stay as they are; null removes a limit. Settings of `crawl/*` hold for all topics that begin with `crawl/`, also for later ones; a topic, or a longer prefix, can have settings of its own. Answers once new leases follow the new settings.',
        tags,
        params: TopicsParams,
        querystring: NoQuery,
        body: SettingsBody,
        response: { 200: Ref(Topic) },
      },
      config: {
        access: { roles: ['admin'] },
        docs: { codes: ['topic-invalid', 'settings-conflict', 'outcome-unknown'] },
      },
    },
    async (request) => {
      const { topic } = request.params;
      const { purgedAt, ...patch } = request.body;
      const { queue } = request.caller;
      if (purgedAt !== undefined && purgedAt !== null) await checkPurgedAt(queue, topic, purgedAt);
      return queue.configure(topic, patch);
    },
  );

  app.delete(
    '/v1/topics/:topic',
    {
      schema: {
        operationId: 'purgeTopic',
        summary: 'Purge a topic or a prefix: cancel all waiting tasks. Leased tasks can finish, but are not retried',
        tags,
        params: TopicsParams,
        querystring: PurgeQuery,
        response: { 204: { type: 'null', description: 'The topic was purged' } },
      },
      config: {
        access: { roles: ['admin'] },
        docs: { codes: ['topic-invalid', 'topic-not-found', 'outcome-unknown'] },
      },
    },
    async (request, reply) => {
      await request.caller.queue.purge(request.params.topic, request.query);
      return reply.code(204).send(null);
    },
  );
}

/** A caller can send settings back as they came, but only a purge changes this one. */
async function checkPurgedAt(queue: TopicQueue, topic: string, purgedAt: number): Promise<void> {
  const now = await queue.topic(topic).then(
    ({ settings }) => settings.purgedAt,
    (error: unknown) => {
      if (error instanceof QueueError && error.code === 'topic-not-found') return null;
      throw error;
    },
  );
  if (now === purgedAt) return;
  const message = `${purgedAt} is not the current value (${now}), and only a purge changes it; for example: DELETE /v1/topics/{topic}`;
  throw new QueueError('invalid-input', `body /purgedAt: ${message}`, [{ path: '/purgedAt', message }]);
}
