/** The error messages of commands. Each says what happened, and names a command that helps. */
import { existsSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import type { ConnectionError } from '../client/errors.ts';
import type { ErrorCode, QueueError } from '../core/errors.ts';
import { safeText } from '../core/text.ts';
import { FileUnavailableError, StoreInUseError, StoreMissingError, StoreUnavailableError } from '../storage/store.ts';
import type { StoreAddress } from './config/parsers.ts';
import { word } from './output.ts';
import { readServerRecord } from './server/pid-file.ts';

/** Exit codes. */
export const EXIT = { ok: 0, failed: 1, usage: 2 } as const;

/** Error codes that mean an invalid value. For these, a command exits with `EXIT.usage`. */
const BAD_VALUES: ReadonlySet<string> = new Set([
  'invalid-input',
  'topic-invalid',
  'lease-invalid',
  'payload-too-large',
]);

/** The exit code for refused items: `usage` if every one of them had a bad value. */
export const exitOf = (codes: readonly string[]): number =>
  codes.every((code) => BAD_VALUES.has(code)) ? EXIT.usage : EXIT.failed;

/** An error whose message is meant for the user, and is printed without a stack. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: number;

  constructor(message: string, exitCode: number = EXIT.failed) {
    super(message);
    this.exitCode = exitCode;
  }
}

/** Makes the error for a command that was called with wrong arguments. */
export const usage = (message: string): CommandError => new CommandError(message, EXIT.usage);

/** The hint to print after an error of the queue, by error code. */
const NEXT_STEPS: Partial<Record<ErrorCode, string>> = {
  unauthenticated: 'Give an API key:       export EBBMARK_KEY=ebb_…, or EBBMARK_KEY_FILE=PATH',
  'not-owner': 'Ask another server:    --url URL, or EBBMARK_URL',
  'topic-not-found': 'See what there is:     ebbmark topics',
  'task-not-found': 'See what there is:     ebbmark tasks TOPIC',
  'schedule-not-found': 'See what there is:     ebbmark schedule list',
  'key-not-found': 'See what there is:     ebbmark keys list',
};

export function queueFailure({ code, detail }: QueueError): string {
  const next = NEXT_STEPS[code];
  return `${code}: ${detail}${next === undefined ? '' : `\n${next}`}`;
}

/** Adds a hint to an error from opening a store. Returns other errors unchanged. */
export function storeFailure(error: unknown, address: StoreAddress, purpose: Purpose): unknown {
  if (error instanceof StoreInUseError) return new CommandError(inUseBy(address, purpose));
  if (error instanceof StoreMissingError) return missingStore(error.message, address.text);
  if (!(error instanceof StoreUnavailableError)) return error;
  let step: string | null = null;
  if (error instanceof FileUnavailableError) step = stepForFile(codeOf(error), dirname(error.path));
  else if (address.kind === 'sqlite') step = stepFor(codeOf(error), resolve(address.path));
  return step === null ? error : new CommandError(`${error.message}.\n${step}`);
}

/** The hint after an I/O error in a backup or a restore. `folder` holds the failing file, not necessarily the store. */
function stepForFile(code: string, folder: string): string | null {
  if (code === 'ENOSPC') return `The disk is full. See how much is free:  df -h ${word(folder)}`;
  return /^(?:EACCES|EPERM|EROFS)/.test(code)
    ? `This user lacks the right. See who has it:  ls -la ${word(folder)}`
    : null;
}

function stepFor(code: string, path: string): string | null {
  const folder = dirname(path);
  if (folder.split('/').includes('~')) return 'A shell does not expand ~ within an address. Write:  sqlite:$HOME/…';
  if (!existsSync(folder)) return `Make the folder:       mkdir -p ${word(folder)}`;
  if (/^(?:SQLITE_FULL|ENOSPC)/.test(code)) {
    return `The disk is full. See how much is free:  df -h ${word(folder)}\nOr use another disk:                     --store sqlite:OTHER-PATH`;
  }
  if (!/^(?:EACCES|EPERM|EROFS|SQLITE_(?:CANTOPEN|READONLY|PERM))/.test(code)) return null;
  return `This user may not write there. See who may:  ls -ld ${word(folder)} ${word(path)}*\nOr use another file:                         --store sqlite:OTHER-PATH`;
}

/** The code of the first error in a chain of causes that has one. */
function codeOf(error: unknown): string {
  for (let at = error; at instanceof Error; at = at.cause) {
    const { code } = at as NodeJS.ErrnoException;
    if (typeof code === 'string') return code;
  }
  return '';
}

/** Makes an error that tells the user to run `ebbmark migrate`. */
export const missingStore = (message: string, store: string): CommandError =>
  new CommandError(`${message}.\nCreate it:  ebbmark migrate --store ${word(store)}`);

export const noStore = ({ path, text }: { readonly path: string; readonly text: string }): CommandError =>
  missingStore(`There is no store at ${path}`, text);

const createFirstKey = (store: string): string =>
  `  ebbmark keys create me --role admin --role produce --role consume --store ${word(store)}`;

/** The start-up error of a server that requires API keys but has none. No client could call it. */
export const noKey = (store: string): CommandError =>
  new CommandError(
    [
      'This server would need an API key for each call, and its store has no valid key. Make the first one:',
      createFirstKey(store),
      'Or run without keys: EBBMARK_REQUIRE_KEYS=off on loopback. On other addresses --allow-public, which lets anyone who reaches the port do anything.',
    ].join('\n'),
  );

/** The error for a loopback server whose store has API keys, while `requireKeys` is `auto`. */
export const ignoredKeys = (store: string): CommandError =>
  new CommandError(
    [
      'The store has API keys, but a server on loopback asks for none by default. Through a proxy, anyone could do anything.',
      `Ask for keys:    EBBMARK_REQUIRE_KEYS=on ebbmark serve --store ${word(store)}`,
      `Or ignore them:  EBBMARK_REQUIRE_KEYS=off ebbmark serve --store ${word(store)}`,
    ].join('\n'),
  );

/**
 * The error for a key command when the server has authentication off. Such a server refuses to manage keys. Otherwise
 * anyone could create a key, and use it once authentication is on.
 */
export const keysAreOff = (url: string, store: string): CommandError =>
  new CommandError(
    [
      `The server at ${url} works without API keys, and makes none over the network.`,
      'Stop it (Ctrl-C), make the first key on its store, and start it with keys:',
      createFirstKey(store),
      `  EBBMARK_REQUIRE_KEYS=on ebbmark serve --store ${word(store)}`,
    ].join('\n'),
  );

/** Why a command opens a store: to run a server, to make calls, to change keys, or to work on the file itself. */
export type Purpose = 'serve' | 'calls' | 'keys' | 'file';

/** The message for a store that another process has open. It names that process, and the ways to proceed. */
function inUseBy(address: StoreAddress, purpose: Purpose): string {
  const record = address.kind === 'sqlite' ? readServerRecord(address.path) : null;
  const store = safeText(address.text, 500);
  if (record === null) {
    return `${store} is in use by another process: a server, or a command with --store. Stop that process, or wait until it ends.`;
  }
  const { pid } = record;
  const url = safeText(record.url, 200);
  const steps: Readonly<Record<Purpose, readonly string[]>> = {
    serve: [
      `Use that server:       ebbmark status --url ${url}`,
      `Or stop it first:      kill ${pid}`,
      'Or start a second one: ebbmark serve --store sqlite:./second.db --listen 127.0.0.1:0',
    ],
    calls: [`Ask that server:       --url ${url} in place of --store`, `Or stop it first:      kill ${pid}`],
    keys: [
      'If it needs API keys, it can do this for an admin key: export EBBMARK_KEY=ebb_…',
      'If it does not, stop it, make the first key, and start it with keys:',
      `  kill ${pid}`,
      createFirstKey(store),
      `  EBBMARK_REQUIRE_KEYS=on ebbmark serve --store ${word(store)}`,
    ],
    file: [`Stop it first:         kill ${pid}`],
  };
  return [`${store} is in use by a running server (process ${pid}, ${url}).`, ...steps[purpose]].join('\n');
}

/** The message for a failed connection to a server. */
export function unreachable({ message, url, cause, mayHaveArrived }: ConnectionError): string {
  if (cause === undefined) return message;
  const code = String((cause as NodeJS.ErrnoException).code ?? (cause as Error).message);
  if (url.startsWith('https:') && !mayHaveArrived && CERTIFICATE_FAULT.test(code)) {
    return [
      `The certificate of ${url} cannot be verified (${code}).`,
      'Name the CA that signed it:  --tls-ca PATH, or EBBMARK_TLS_CA',
    ].join('\n');
  }
  if (url.startsWith('https:') && mayHaveArrived) {
    return [
      `${url} closed the connection (${code}).`,
      'If it asks for a client certificate:  --tls-client-cert PATH --tls-client-key PATH,',
      '                                      or EBBMARK_TLS_CLIENT_CERT and EBBMARK_TLS_CLIENT_KEY',
    ].join('\n');
  }
  return [
    `No server answers at ${url} (${code}).`,
    'Start one:             ebbmark serve',
    'Or say where it runs:  --url URL, or EBBMARK_URL',
    'Or work without one:   --store sqlite:./ebbmark.db',
  ].join('\n');
}

/** Codes with which OpenSSL and Node.js refuse a certificate. */
const CERTIFICATE_FAULT = /^(?:CERT_|UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|INVALID_|ERR_TLS_CERT_)/;
