import type { Queue } from '../../api/queue.ts';
import { Ref } from '../../api/schemas/schema.ts';
import { NoBody, NoQuery } from '../../api/schemas/service.ts';
import {
  CursorsRef,
  Explanation,
  Letters,
  LettersQuery,
  RedriveAnswer,
  RedriveBody,
  Survey,
  SurveyQuery,
  Topic,
  TopicParams,
  TopicsParams,
  WhyQuery,
  Workers,
} from '../../api/schemas/topics.ts';
import type { App } from '../app.ts';
import { OBSERVE } from '../auth/access.ts';
import { orEmpty } from '../parsing/optional-body.ts';

const tags = ['admin'];

/** Calls for operators. */
export function adminRoutes(app: App, queue: Pick<Queue, 'workers'>): void {
  app.get(
    '/v1/admin/topics',
    {
      schema: {
        operationId: 'surveyTopics',
        summary: 'Find the topics that hold most or have waited longest, and sum up those of each folder',
        tags,
        querystring: SurveyQuery,
        response: { 200: Survey },
      },
      config: { access: OBSERVE },
    },
    (request) => request.caller.queue.topTopics(request.query),
  );

  app.get(
    '/v1/admin/dead-letters',
    {
      schema: {
        operationId: 'surveyDeadLetters',
        summary: 'Sort dead letters by why they died, over all topics or below a prefix',
        tags,
        querystring: LettersQuery,
        response: { 200: Letters },
      },
      config: { access: OBSERVE },
    },
    (request) => request.caller.queue.deadLetterSummary(request.query.prefix),
  );

  app.get(
    '/v1/admin/workers',
    {
      schema: {
        operationId: 'listWorkers',
        summary: 'List the workers, and the tasks that they have had for the longest time',
        tags,
        querystring: NoQuery,
        response: { 200: Workers },
      },
      config: { access: { ...OBSERVE, allTopics: true } },
    },
    () => queue.workers(),
  );

  app.get(
    '/v1/admin/topics/:topic/cursors',
    {
      schema: {
        operationId: 'getCursors',
        summary: 'Show how far each priority of a topic has been handed out and completed',
        tags,
        params: TopicParams,
        querystring: NoQuery,
        response: { 200: CursorsRef },
      },
      config: { access: OBSERVE, docs: { codes: ['topic-invalid', 'topic-not-found'] } },
    },
    (request) => request.caller.queue.cursors(request.params.topic),
  );

  app.get(
    '/v1/admin/topics/:topic/why',
    {
      schema: {
        operationId: 'getWhy',
        summary: 'Explain why workers do not get a topic, or one of its tasks',
        tags,
        params: TopicParams,
        querystring: WhyQuery,
        response: { 200: Explanation },
      },
      config: { access: OBSERVE, docs: { codes: ['topic-invalid', 'topic-not-found', 'task-not-found'] } },
    },
    (request) => request.caller.queue.why(request.params.topic, request.query.task),
  );

  app.post(
    '/v1/admin/topics/:topic/pause',
    {
      schema: {
        operationId: 'pauseTopic',
        summary: 'Pause a topic: workers get no tasks until it is resumed',
        tags,
        params: TopicsParams,
        querystring: NoQuery,
        body: NoBody,
        response: { 200: Ref(Topic) },
      },
      config: {
        access: { roles: ['admin'] },
        docs: { codes: ['topic-invalid', 'settings-conflict', 'outcome-unknown'], optionalBody: true },
      },
      preValidation: orEmpty,
    },
    (request) => request.caller.queue.pause(request.params.topic),
  );

  app.post(
    '/v1/admin/topics/:topic/resume',
    {
      schema: {
        operationId: 'resumeTopic',
        summary: 'Resume a paused topic',
        tags,
        params: TopicsParams,
        querystring: NoQuery,
        body: NoBody,
        response: { 200: Ref(Topic) },
      },
      config: {
        access: { roles: ['admin'] },
        docs: { codes: ['topic-invalid', 'settings-conflict', 'outcome-unknown'], optionalBody: true },
      },
      preValidation: orEmpty,
    },
    (request) => request.caller.queue.resume(request.params.topic),
  );

  app.post(
    '/v1/admin/topics/:topic/redrive',
    {
      schema: {
        operationId: 'redriveTopic',
        summary: 'Give dead letters of a topic or a prefix another try, with new attempts',
        tags,
        params: TopicsParams,
        querystring: NoQuery,
        body: RedriveBody,
        response: { 200: RedriveAnswer },
      },
      config: {
        access: { roles: ['admin'] },
        docs: { codes: ['topic-invalid', 'topic-not-found', 'outcome-unknown'], optionalBody: true },
      },
      preValidation: orEmpty,
    },
    (request) => request.caller.queue.redrive(request.params.topic, request.body),
  );
}
