/**
 * Compiles the schemas of routes into validators and serializers, each distinct schema once in a process. Compiling
 * takes most of a server's start-up time, and many routes have equal schemas.
 *
 * Compiling happens before the server listens, so that the key scheduler charges that time to no caller's key. Only
 * the validators that list all errors are compiled on first use.
 */
import { type RouteDefinition, SerializerSelector } from '@fastify/fast-json-stringify-compiler';
import { COMPONENTS } from '../api/schemas/schema.ts';
import type { App } from './app.ts';
import { validatorCompiler } from './parsing/validation.ts';

const NAMED = Object.fromEntries(COMPONENTS.map((schema) => [schema.$id, schema]));
const compileValidator = memoize(validatorCompiler(COMPONENTS));
// Each schema gets a new compiler, because a compiler forgets the named schemas that it has compiled.
const compileSerializer = memoize((route: object) => SerializerSelector()(NAMED)(route as RouteDefinition));

/** Gives a server the API's named schemas, and the compilers for the schemas of its routes. */
export function addSchemas(app: App): void {
  for (const schema of COMPONENTS) app.addSchema(schema);
  app.setValidatorCompiler(compileValidator);
  app.setSerializerCompiler(compileSerializer);
}

/** Caches the results of a compiler. The cache is bounded, because all schemas are constants of the program. */
function memoize<Route extends { schema?: unknown; httpPart?: string }, Compiled>(
  compile: (route: Route) => Compiled,
): (route: Route) => Compiled {
  const cache = new Map<string, Compiled>();
  return (route) => {
    const key = JSON.stringify([route.httpPart, route.schema]);
    return cache.getOrInsertComputed(key, () => compile(route));
  };
}
