import type { AuditReport } from '../audit/report.ts';
import { auditAt } from '../audit/run.ts';
import type { HttpQueue } from '../client/http-queue.ts';
import { count, counted, safeText, size } from '../core/text.ts';
import {
  assertNotCopying,
  backupStore,
  type CopyOptions,
  compactStore,
  type SavedCopy,
  StoreSealedError,
  saveBackup,
  sealOfFile,
  stageRestore,
} from '../open.ts';
import { readStoreSettings } from './config/read.ts';
import type { Environment, Flags } from './config/server-settings.ts';
import { remoteQueue } from './connect.ts';
import { CommandError, type Purpose, storeFailure } from './failure.ts';
import { note, print } from './output.ts';
import { ProgressBar } from './progress.ts';

export type FileFlags = Flags & { readonly force?: boolean; readonly json?: boolean };

export async function backup(file: string, options: FileFlags, env: Environment): Promise<void> {
  const progress = new ProgressBar();
  const copy = { overwrite: options.force === true, progress: progress.show };
  try {
    const saved = await (options.store === undefined
      ? backupOfServer(remoteQueue(options, env), file, copy)
      : backupStore(readStoreSettings(options, env).address.text, file, copy));
    progress.end();
    print(
      options,
      saved,
      () => `${safeText(saved.path, 500)} is complete: ${size(saved.bytes)}\nsha256  ${saved.sha256}`,
    );
  } catch (error) {
    throw withHint(error, options, env, 'calls');
  } finally {
    progress.end();
  }
}

const backupOfServer = (queue: HttpQueue, file: string, copy: CopyOptions): Promise<SavedCopy> =>
  saveBackup(queue, file, copy).finally(() => queue.close());

export async function restore(file: string, options: FileFlags, env: Environment): Promise<void> {
  const { address } = readStoreSettings(options, env);
  const progress = new ProgressBar();
  try {
    const staged = await stageRestore(file, address.text, {
      overwrite: options.force === true,
      progress: progress.show,
    });
    progress.end();
    try {
      const seal = await sealOfFile(staged.path);
      // Refuses a backup of an unfinished copy here, so that the error names the user's file and not the temporary one.
      assertNotCopying(`sqlite:${file}`, seal);
      // Audits and repairs the copy before installing it.
      const report = await auditAt({ store: `sqlite:${staged.path}` }, { repair: true });
      const left = report.rules.filter(({ found, repaired }) => repaired < found);
      if (left.length > 0 && options.force !== true) throw new CommandError(refusal(file, left));
      const replaced = staged.install();
      const { entries, messages, found, repaired } = report;
      print(options, { store: address.text, replaced, entries, messages, found, repaired, sealed: seal !== null }, () =>
        [
          `${address.text} is restored: ${counted(entries, 'task row')}, ${counted(messages, 'message id')}.`,
          ...(found === 0
            ? []
            : [
                `An audit found ${counted(found, 'problem')} and repaired ${count(repaired)}. See what is left: ebbmark audit`,
              ]),
          ...(replaced === null ? [] : [`The earlier store is now ${safeText(replaced, 500)}`]),
          ...(seal === null
            ? []
            : [
                `The backup was sealed, so no server starts on it: ${new StoreSealedError(address.text, seal).message}`,
              ]),
        ].join('\n'),
      );
    } finally {
      staged.discard();
    }
  } catch (error) {
    throw withHint(error, options, env);
  } finally {
    progress.end();
  }
}

const refusal = (file: string, left: AuditReport['rules']): string =>
  [
    `${file} is complete, but an audit found problems that it cannot repair:`,
    ...left.map(({ rule, found, repaired, about }) => `  ${rule}: ${count(found - repaired)} (${about})`),
    'Restore another backup, or accept this one with --force.',
  ].join('\n');

export async function compact(options: FileFlags, env: Environment): Promise<void> {
  const { address } = readStoreSettings(options, env);
  try {
    note(`Compacting ${address.text}…`);
    const done = await compactStore(address.text);
    print(
      options,
      { store: address.text, ...done },
      () => `${address.text}: ${size(done.before)} → ${size(done.after)}`,
    );
  } catch (error) {
    throw withHint(error, options, env);
  }
}

/** Adds a hint to an error of the store. */
const withHint = (error: unknown, options: Flags, env: Environment, purpose: Purpose = 'file'): unknown =>
  storeFailure(error, readStoreSettings(options, env).address, purpose);
