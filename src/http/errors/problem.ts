import type { FastifyReply } from 'fastify';
import { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from '../../core/errors.ts';
import { isErrorCode, RETRY_AFTER_S, STATUS_OF } from './status-codes.ts';

/** An RFC 9457 problem document. */
export interface ProblemDocument {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly code: ErrorCode;
  readonly detail: string;
  readonly errors?: readonly InputIssue[];
}

/** Why one task was refused. If an enqueue refuses all of its tasks, the error has one such issue for each task. */
export interface TaskIssue extends InputIssue {
  readonly code: string;
}

export const PROBLEM_TYPE = 'application/problem+json';

/** The relative URL of the page that explains an error code (RFC 9457, section 3.1.1). */
export const typeOf = (code: ErrorCode): string => `/docs/errors#${code}`;

/** The maximum length of a text in an error. A text may quote a field's name, whose length the caller chooses (Q10). */
const MAX_TEXT = 2_000;

/** Cuts out the middle of a long error text. The end must stay, because it names the broken rule and an example. */
const shortened = (text: string): string =>
  text.length <= MAX_TEXT ? text : `${text.slice(0, MAX_TEXT / 2)}…${text.slice(-MAX_TEXT / 2)}`;

export function problemOf(error: QueueError): ProblemDocument {
  const [{ code, issues }, detail] = [error, shortened(error.detail)];
  const errors = issues.map((issue) => ({ ...issue, path: shortened(issue.path), message: shortened(issue.message) }));
  const problem = { type: typeOf(code), title: ERROR_CODES[code], status: STATUS_OF[code], code, detail };
  return issues.length === 0 ? problem : { ...problem, errors };
}

/** The headers of an error answer. */
export function problemHeaders(code: ErrorCode): Record<string, string> {
  const headers: Record<string, string> = { 'content-type': PROBLEM_TYPE };
  if (code === 'unauthenticated') headers['www-authenticate'] = 'Bearer realm="ebbmark"';
  const retryAfter = RETRY_AFTER_S[code];
  if (retryAfter !== undefined) headers['retry-after'] = String(retryAfter);
  if (code === 'shutting-down' || code === 'request-timeout') headers.connection = 'close';
  return headers;
}

export function sendProblem(reply: FastifyReply, error: QueueError): FastifyReply {
  const problem = problemOf(error);
  // Removes the `Connection: close` that Fastify sets after an unreadable body, because closing could lose the answer.
  // The server discards the rest of the body instead.
  if (reply.hasHeader('connection')) reply.removeHeader('connection');
  // Sends bytes, because Fastify would add a charset to the content type of a string. This content type defines no
  // charset.
  const bytes = Buffer.from(JSON.stringify(problem));
  return reply.code(problem.status).headers(problemHeaders(error.code)).send(bytes);
}

/** Maps Fastify's error codes to the queue's. */
const FASTIFY_CODES: Readonly<Record<string, readonly [ErrorCode, string?]>> = {
  FST_ERR_BAD_URL: [
    'invalid-input',
    'The path is not valid percent-encoded UTF-8; for example: "caf%C3%A9" for "café", "%25" for "%"',
  ],
  FST_ERR_MAX_PARAM_LENGTH: ['invalid-input', 'A part of the path is too long to be a name or an id'],
  FST_ERR_CTP_BODY_TOO_LARGE: ['body-too-large'],
  FST_ERR_CTP_INVALID_MEDIA_TYPE: [
    'unsupported-media-type',
    'The server reads only JSON; for example: Content-Type: application/json',
  ],
};

/**
 * Converts any error to a QueueError. An unexpected one becomes `internal`, without details. The caller must log it.
 */
export function toQueueError(error: unknown): QueueError {
  if (error instanceof QueueError && isErrorCode(error.code)) return error;
  const { code, statusCode, message } = (error ?? {}) as { code?: unknown; statusCode?: unknown; message?: unknown };
  const mapped = typeof code === 'string' ? FASTIFY_CODES[code] : undefined;
  if (mapped) return new QueueError(mapped[0], mapped[1], [], error);
  if (typeof statusCode === 'number' && statusCode >= 400 && statusCode < 500) {
    return new QueueError('invalid-input', String(message), [], error);
  }
  return new QueueError('internal', undefined, [], error);
}
