/**
 * A handle is the connection that user code gets for one transaction. It refuses all calls after the transaction has
 * ended.
 *
 * User code can outlive its transaction: when one callback of `Promise.all` throws, the others run on. Without a
 * handle, their statements would run outside the transaction, and be committed despite the rollback.
 */
import { UnrecoverableError } from '../client/errors.ts';
import { show } from '../core/errors.ts';

type Method = (...args: unknown[]) => unknown;

/**
 * Routes each method call of `target` through `intercept`. A method that returns `target` returns the proxy instead.
 * @param fields replace the target's fields of the same names
 */
export function intercepted<T extends object>(
  target: T,
  intercept: (method: string | symbol, args: readonly unknown[], call: Method) => unknown,
  fields?: object,
): T {
  // A Proxy cannot override its target's constant fields. So to apply `fields`, it wraps an empty object that inherits
  // from `target`.
  const proxy: T = new Proxy(fields === undefined ? target : Object.create(target), {
    get(_, name) {
      const member: unknown = Reflect.get(fields && Object.hasOwn(fields, name) ? fields : target, name);
      if (typeof member !== 'function' || name === 'constructor') return member;
      return (...args: unknown[]) => {
        const answer = intercept(name, args, (member as Method).bind(target));
        return answer === target ? proxy : answer;
      };
    },
  });
  return proxy;
}

export const transactionEnded = (): Error =>
  new Error(
    'the transaction has ended; await each statement before the function returns, and keep no statement for later',
  );

const CONTROL_WORD = /\b(?:BEGIN|START|COMMIT|END|ABORT|ROLLBACK|PREPARE)\b/i;
/**
 * Matches the parts of SQL that cannot hold keywords: comments, quoted names, and string literals, including
 * PostgreSQL's `E'…'` and `$tag$…$tag$`.
 */
const NO_KEYWORDS =
  /--[^\r\n]*|\/\*[\s\S]*?(?:\*\/|$)|"[^"]*"?|\bE'[^'\\]*(?:(?:\\[\s\S]|'')[^'\\]*)*'?|'[^']*'?|(?<![\w$])(\$(?:[a-z_]\w*)?\$)[\s\S]*?(?:\1|$)/gi;
/** Matches the start of a trigger or a function whose body has statements. */
const BODY = /\bBEGIN\s+(?:ATOMIC|DELETE|INSERT|REPLACE|SELECT|UPDATE|WITH)\b/i;
const CONTROL = /(?:^|;)\s*(?:BEGIN|START|COMMIT|ABORT|PREPARE\s+TRANSACTION|ROLLBACK(?!\s+(?:\w+\s+)?TO\b))\b/i;

function controlsTransaction(sql: string): boolean {
  if (!CONTROL_WORD.test(sql)) return false;
  // PostgreSQL allows nested comments, but `NO_KEYWORDS` stops at the first `*/`. Replaces each leftover `*/` with `;`,
  // because a statement may begin after it.
  const code = sql.replace(NO_KEYWORDS, ' ').replaceAll('*/', ';');
  // END is a synonym of COMMIT, except at the end of a trigger or a function.
  return CONTROL.test(code) || (/(?:^|;)\s*END\b/i.test(code) && !BODY.test(code));
}

/**
 * Refuses SQL with a statement that begins or ends a transaction. Such a statement could commit only a part of the
 * work.
 */
export function checkStatement(sql: unknown): void {
  // Checks the SQL text for broken surrogate pairs too, because some query builders put values into the text.
  checkText(sql);
  if (typeof sql !== 'string' || !controlsTransaction(sql)) return;
  throw new Error(`${show(sql)} is not allowed, because the transaction is already open; for example: SAVEPOINT part`);
}

const LONE_SURROGATE = /\p{Surrogate}/u;

/**
 * Refuses text with half a surrogate pair, also in arrays. UTF-8 cannot hold it, and the drivers would replace it
 * silently.
 */
export function checkText(value: unknown): void {
  if (Array.isArray(value)) for (const item of value) checkText(item);
  else if (typeof value === 'string' && LONE_SURROGATE.test(value)) {
    throw new UnrecoverableError(
      `${show(value)} has half a surrogate pair, which UTF-8 cannot hold; store text.toWellFormed() or JSON.stringify(text)`,
    );
  }
}

export class TimeoutError extends Error {
  override readonly name = 'TimeoutError';
}

/** Waits for a promise. @throws TimeoutError after `ms` */
export function within<A>(ms: number, what: string, promise: PromiseLike<A>): Promise<A> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new TimeoutError(`${what} took longer than ${ms} ms`)), ms);
  });
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}
