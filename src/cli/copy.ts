/** `ebbmark copy` and `ebbmark unseal`. */
import { chmodSync, existsSync, realpathSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { copyStore, unsealStore } from '../copy/copy.ts';
import { count, counted } from '../core/text.ts';
import { openTables, readSeal, StoreSealedError } from '../open.ts';
import { FencedError, StoreInUseError, StoreMissingError } from '../storage/store.ts';
import type { StoreAddress } from './config/parsers.ts';
import { ConfigError, readStoreSettings } from './config/read.ts';
import type { Environment, Flags } from './config/server-settings.ts';
import { CommandError, storeFailure, usage } from './failure.ts';
import { note, print, WARNINGS, word } from './output.ts';

export type CopyFlags = Flags & { readonly keep?: boolean };
type Tables = Awaited<ReturnType<typeof openTables>>;

/**
 * How long to wait until no process uses a keyspace. A killed process counts as a user for ten seconds, so a resumed
 * copy must wait longer.
 */
const IDLE_WAIT_MS = 15_000;
const RETRY_MS = 1_000;
const PROGRESS_MS = 5_000;

export async function copy(from: string, to: string, flags: CopyFlags, env: Environment): Promise<void> {
  const { keep = false } = flags;
  const origin = readAddress('FROM', { ...flags, store: from }, env);
  const address = readAddress('TO', { ...flags, store: to }, env);
  const isSameFile =
    address.kind === 'sqlite' && origin.kind === 'sqlite' && fileId(address.path) === fileId(origin.path);
  const isSameKeyspace = address.kind === 'cassandra' && to.split('?')[0] === from.split('?')[0];
  if (isSameKeyspace || isSameFile || (address.kind === 'sqlite' && address.path === ':memory:')) {
    throw usage(`${word(to)} cannot take the copy. Name a new file or keyspace, such as sqlite:./copy.db`);
  }
  if (address.kind === 'sqlite' && !existsSync(address.path) && existsSync(`${address.path}-wal`)) {
    throw new CommandError(
      `${address.path}-wal is left from an earlier store. If you have deleted that store, delete this file too. Otherwise name another target.`,
    );
  }
  if (address.kind === 'cassandra') checkDurabilityNamed(from, to);
  // Makes an existing empty file private to its owner, because that file becomes the new store.
  if (address.kind === 'sqlite' && isEmptyFile(address.path)) chmodSync(address.path, 0o600);
  await withTables({ ...flags, store: from }, env, noSource, async (source) => {
    const seal = await readSeal(source);
    // A source that has moved, or is an unfinished copy, cannot begin a new copy. So the target must exist. The command
    // still opens it, because a moved source may have to finish its copy.
    const isSpent = seal !== null && seal.state !== 'source';
    const ifMissing = isSpent ? () => new StoreSealedError(source.description, seal) : 'create';
    const { entries, messages, found, name } = await withTables({ ...flags, store: to }, env, ifMissing, (target) =>
      copyStore(source, target, { keep, progress: progressLines() }).then(
        (report) => ({ ...report, name: target.description }),
        (error) => explainUnfinished(error, source, from),
      ),
    );
    const fate = keep ? 'Both stores now have the same tasks: serve only one.' : `${source.description} is sealed.`;
    const audit = `ebbmark audit --store ${word(to)}`;
    // A leftover WAL shows that SQLite's closing checkpoint has failed silently. The file alone is then incomplete.
    if (address.kind === 'sqlite' && existsSync(`${realpathSync(address.path)}-wal`)) {
      throw new CommandError(
        `Failed to finish ${address.path}: a part of the copy is only in its log (-wal). The disk may be full. ${fate}\nFree some space, and run this before you move the file:  ${audit}`,
      );
    }
    const summary = `Copied ${counted(entries, 'task row')} and ${counted(messages, 'message id')} to ${name}, with all settings, schedules and keys.`;
    print({}, null, () => `${summary} ${fate}`);
    if (found === 0) return;
    throw new CommandError(`An audit of the copy has found ${counted(found, 'problem')}.\nSee them:  ${audit}`);
  });
}

export async function unseal(flags: Flags, env: Environment): Promise<void> {
  await withTables(flags, env, noSource, async (store) => {
    const outcome = (await unsealStore(store)) ? 'is unsealed: servers can use it again' : 'was not sealed';
    print({}, null, () => `${store.description} ${outcome}.`);
  });
}

/** Identifies a file by device and inode, so that links to it match. A missing file goes by its absolute path. */
function fileId(path: string): string {
  if (!existsSync(path)) return resolve(path);
  const { dev, ino } = statSync(path, { bigint: true });
  return `${dev}:${ino}`;
}

const isEmptyFile = (path: string): boolean => existsSync(path) && statSync(path).isFile() && statSync(path).size === 0;

/** Rethrows the error of a copy. If the source is still sealed, it adds how to resume or unseal. */
async function explainUnfinished(error: unknown, source: Tables, from: string): Promise<never> {
  const isSealed = !(error instanceof FencedError) && (await readSeal(source).catch(() => null))?.state === 'source';
  if (!isSealed) throw error;
  throw new CommandError(
    [
      (error as Error).message,
      `No server starts on ${source.description} until its copy is complete.`,
      'Go on:       mend the cause, and repeat the same command',
      `Or give up:  ebbmark unseal --store ${word(from)}`,
    ].join('\n'),
  );
}

/** Reads the address in an argument. Errors name that argument, because this command has no flag `--store`. */
function readAddress(argument: string, flags: Flags, env: Environment): StoreAddress {
  try {
    return readStoreSettings(flags, env).address;
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    throw new ConfigError(error.faults.map((fault) => fault.replace(/^--store:/, `${argument}:`)));
  }
}

/**
 * The error for a missing source. Unlike `noStore`, it does not suggest `ebbmark migrate`. That command would create an
 * empty store, with nothing to copy.
 */
const noSource = (address: StoreAddress): CommandError =>
  new CommandError(
    `There is no store at ${address.kind === 'sqlite' ? address.path : address.text}. Name the store that has the queue.`,
  );

/**
 * Throws if the address `from` sets `replication` or `consistency`, and `to` does not. The new keyspace inherits
 * neither, so a forgotten option could leave the queue in a single datacenter.
 */
function checkDurabilityNamed(from: string, to: string): void {
  const optionsOf = (store: string) => new URLSearchParams(store.split('?')[1]);
  const [old, wanted] = [optionsOf(from), optionsOf(to)];
  for (const name of ['replication', 'consistency']) {
    if (old.has(name) && !wanted.has(name)) {
      throw usage(
        `The new keyspace does not inherit ${name}=${old.get(name)}. Add that, or another value, to its address.`,
      );
    }
  }
}

/** Opens a store that no server uses, runs `work`, and closes the store. */
async function withTables<T>(
  flags: Flags,
  env: Environment,
  ifMissing: 'create' | ((address: StoreAddress) => Error),
  work: (store: Tables) => Promise<T>,
): Promise<T> {
  const { address, options } = readStoreSettings(flags, env);
  const mayCreate = ifMissing === 'create';
  if (!mayCreate && address.kind === 'sqlite' && !existsSync(address.path)) throw ifMissing(address);
  const deadline = performance.now() + (address.kind === 'cassandra' ? IDLE_WAIT_MS : 0);
  let store: Tables | null = null;
  while (store === null) {
    store = await openTables({ ...options, migrate: mayCreate, log: WARNINGS }).catch((error: unknown) => {
      if (error instanceof StoreInUseError && performance.now() < deadline) return sleep(RETRY_MS, null);
      throw !mayCreate && error instanceof StoreMissingError
        ? ifMissing(address)
        : storeFailure(error, address, 'file');
    });
  }
  try {
    return await work(store);
  } catch (error) {
    if (!(error instanceof FencedError)) throw error;
    throw new CommandError(
      'Another process has opened the keyspace meanwhile. Stop it, and repeat this command.\nThe source of an unfinished copy stays sealed until then, or until ebbmark unseal.',
    );
  } finally {
    await store.close();
  }
}

/** Makes a progress callback that prints a line at each new step, and every few seconds. Lines suit a log file. */
function progressLines(): (step: string, rows: number, total?: number) => void {
  let last = { step: '', at: 0 };
  return (step, rows, total) => {
    if (step === last.step && performance.now() - last.at < PROGRESS_MS) return;
    if (last.step === '') note('Both stores are sealed now. If this command is interrupted, repeat it to go on.');
    last = { step, at: performance.now() };
    note(`rows ${step} so far: ${count(rows)}${total === undefined ? '' : ` of ${count(total)}`}`);
  };
}
