/** Builds the OpenAPI document from the routes, and adds each route's error answers and security requirements. */
import { createHash } from 'node:crypto';
import swagger from '@fastify/swagger';
import swaggerUi from '@fastify/swagger-ui';
import { ERROR_CODES, type ErrorCode } from '../core/errors.ts';
import { LOGO } from '../core/logo.ts';
import type { App } from './app.ts';
import type { Access } from './auth/access.ts';
import { DOCS_SCRIPT, DOCS_THEME } from './docs-theme.ts';
import { PROBLEM_TYPE } from './errors/problem.ts';
import { STATUS_OF } from './errors/status-codes.ts';
import { VERSION } from './version.ts';

/** The error codes that any route can answer with. */
const ANY_CALL: readonly ErrorCode[] = [
  'invalid-input',
  'request-timeout',
  'headers-too-large',
  'shutting-down',
  'internal',
];
const ANY_QUEUE_CALL: readonly ErrorCode[] = ['store-unavailable', 'busy'];
const ANY_KEYED_CALL: readonly ErrorCode[] = ['unauthenticated', 'forbidden', 'rate-limited'];
const ANY_BODY: readonly ErrorCode[] = ['body-too-large', 'unsupported-media-type', 'unsupported-encoding'];

/** Swagger UI's only inline style, which `DOCS_CSP` allows by its hash. It belongs to Swagger's default logo. */
const LOGO_STYLE = '.logo_small_svg__cls-2{fill:#fff}.logo_small_svg__cls-3{fill:#85ea2d}';

/**
 * The content security policy of /docs. The package's default has `upgrade-insecure-requests`, which breaks the page on
 * a plain HTTP address other than loopback.
 */
const DOCS_CSP = `default-src 'self'; base-uri 'self'; frame-ancestors 'self'; img-src 'self' data:; object-src 'none'; script-src-attr 'none'; style-src 'self' 'sha256-${createHash('sha256').update(LOGO_STYLE).digest('base64')}'`;

/**
 * Serves the OpenAPI document at /docs/json, and a page to read and try it at /docs. Register before the routes.
 * @param needsKeys whether the server asks for keys
 * @param basePath the path under which a proxy serves the page
 */
export async function describeApi(app: App, needsKeys: boolean, basePath: string): Promise<void> {
  const optionalBodies = new Set<unknown>();
  await app.register(swagger, {
    openapi: {
      openapi: '3.1.0',
      info: {
        title: 'Ebbmark',
        version: VERSION,
        description:
          'A priority task queue for millions of topics. Times are milliseconds since 1970, and durations are milliseconds. Errors are problem documents (RFC 9457) with a stable `code`.',
        license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
      },
      ...(basePath !== '' && { servers: [{ url: basePath }] }),
      tags: [
        { name: 'tasks', description: 'Enqueue, read, list, cancel and reschedule tasks' },
        { name: 'leases', description: 'Lease tasks, and settle them' },
        { name: 'topics', description: 'Counts and settings of topics' },
        { name: 'schedules', description: 'Enqueue tasks at the times of a cron pattern' },
        { name: 'admin', description: 'Calls for operators' },
        { name: 'keys', description: 'Create, list and revoke API keys' },
        { name: 'service', description: 'Health, metrics and state of the server' },
      ],
      components: {
        securitySchemes: {
          key: {
            type: 'http',
            scheme: 'bearer',
            description: 'An API key (`ebb_…`). `ebbmark keys create` makes one.',
          },
        },
      },
    },
    refResolver: {
      buildLocalReference: (json, _baseUri, _fragment, at) => (typeof json.$id === 'string' ? json.$id : `def-${at}`),
    },
    // Error answers are added only to the document. The error handler writes them, so the server need not compile a
    // serializer for each status of each route.
    transform: ({ schema, url, route }) => {
      if (!schema || schema.hide) return { schema: schema ?? {}, url };
      if (route.config?.docs?.optionalBody) optionalBodies.add(schema.operationId);
      const codes = new Set<ErrorCode>([...ANY_CALL, ...(route.config?.docs?.codes ?? [])]);
      if (url.startsWith('/v1/')) for (const code of ANY_QUEUE_CALL) codes.add(code);
      const access = route.config?.access ?? 'open';
      if (typeof access !== 'string') for (const code of ANY_KEYED_CALL) codes.add(code);
      if (schema.body !== undefined) for (const code of ANY_BODY) codes.add(code);
      const response = { ...problemResponses(codes), ...described(schema.response, schema.summary ?? '') };
      return { schema: { ...schema, ...securityOf(access, needsKeys, schema.description), response }, url };
    },
    transformObject: (document) => {
      if (!('openapiObject' in document)) return document.swaggerObject;
      for (const path of Object.values(document.openapiObject.paths ?? {})) {
        const operation = path?.post;
        if (!optionalBodies.has(operation?.operationId)) continue;
        (operation?.requestBody as { required?: boolean }).required = false;
      }
      return document.openapiObject;
    },
  });
  let serialized: Buffer | undefined;
  await app.register(swaggerUi, {
    routePrefix: '/docs',
    indexPrefix: basePath,
    staticCSP: DOCS_CSP,
    // Disables deep links, because Swagger UI puts them inside buttons, where screen readers cannot reach them.
    uiConfig: { deepLinking: false },
    uiHooks: {
      onRequest: ({ url, routeOptions }, reply, next) => {
        // Drops the query string. The page appends `/json` to its own URL, and a query would break the result.
        if (/^\/docs\/?\?/.test(url)) return reply.redirect(`${basePath}/docs`);
        // Caches the serialized document. Anyone can request it without a key, so a request must be cheap (Q10).
        if (routeOptions.url === '/docs/json') {
          serialized ??= Buffer.from(JSON.stringify(app.swagger()));
          return reply.type('application/json; charset=utf-8').send(serialized);
        }
        // Redirects YAML requests to the JSON, which is valid YAML. Converting would block the server for a second.
        return routeOptions.url === '/docs/yaml' ? reply.redirect(`${basePath}/docs/json`) : next();
      },
    },
    logo: { type: 'image/svg+xml', content: Buffer.from(LOGO) },
    theme: {
      title: 'HTTP API · Ebbmark',
      css: [{ filename: 'theme.css', content: DOCS_THEME }],
      js: [{ filename: 'theme.js', content: DOCS_SCRIPT }],
      favicon: [{ filename: 'mark.svg', rel: 'icon', sizes: 'any', type: 'image/svg+xml', content: LOGO }],
    },
  });
}

/** The security requirement of a route, and a sentence about it for the route's description. */
function securityOf(access: Access, needsKeys: boolean, description = ''): object {
  if (typeof access === 'string') return { security: [] };
  const kind = access.allTopics ? ' for all topics' : '';
  const text = `If the server requires keys: needs a key${kind} with the role ${access.roles.join(' or ')}.`;
  return {
    security: needsKeys ? [{ key: [] }] : [{ key: [] }, {}],
    description: description === '' ? text : `${description}\n\n${text}`,
  };
}

/** Gives each response a description, which OpenAPI requires. The default is the route's summary. */
function described(responses: unknown, summary: string): object {
  const entries = Object.entries((responses ?? {}) as Record<string, { readonly description?: string }>);
  return Object.fromEntries(
    entries.map(([status, schema]) => [status, schema.description ? schema : { ...schema, description: summary }]),
  );
}

function problemResponses(codes: ReadonlySet<ErrorCode>): Record<number, object> {
  const responses: Record<number, object> = {};
  for (const [status, ofStatus] of Map.groupBy(codes, (code) => STATUS_OF[code])) {
    responses[status] = {
      description: ofStatus.map((code) => `\`${code}\`: ${ERROR_CODES[code]}`).join('\n'),
      content: { [PROBLEM_TYPE]: { schema: { $ref: 'Problem#' } } },
    };
  }
  return responses;
}
