/**
 * Does what a reader does with a page: saves its programs, and pastes its commands into a shell, in their order. Ports are
 * the test's own; all else is real.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmod, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, vi } from 'vitest';
import { freePort } from '../../support/free-port.ts';
import { noPostgres, startPostgres } from '../../support/postgres.ts';
import { blocksOf, ROOT, readPage } from './markdown.ts';

export type Shell = 'bash' | 'zsh';

/** Commands that need more than this machine has, or have tests of their own. The shell only reads them. */
const ELSEWHERE =
  /\b(docker|kubectl|systemctl|nodetool|sudo|pip|scrapy|celery)\b|cassandra:\/\/|\/\/10\.0\.|instrumentation\.mjs|docs\.example\.org|crawl-data|AWS_|my-logs|npm run (demo|site)|npm test/;
/** Commands that go on until somebody ends them. */
const LASTING = /\bebbmark serve\b|\bnpm start\b/;
/** A program that ends on SIGTERM works until then. */
const WORKER = /process\.once\('SIGTERM'/;

export interface Outcome {
  /** What the commands and programs printed, in the page's order. */
  readonly out: string;
}

/** @throws Error naming the first command or program that failed, with what it printed */
export async function runPage(page: string, shell: Shell): Promise<Outcome> {
  const blocks = blocksOf(readPage(page));
  const directory = await mkdtemp(join(tmpdir(), 'ebbmark-docs-'));
  const ports = new Map<string, string>();
  for (const [, port] of readPage(page).matchAll(/(?:127\.0\.0\.1|localhost):(\d{4,5})\b/g)) {
    if (!ports.has(port!)) ports.set(port!, String(await freePort()));
  }
  const main = ports.get('8080') ?? String(await freePort());
  const ownPorts = (text: string): string =>
    text.replace(/(127\.0\.0\.1|localhost):(\d{4,5})\b/g, (_all, host, port) => `${host}:${ports.get(port)}`);
  const env = {
    ...process.env,
    EBBMARK_URL: `http://127.0.0.1:${main}`,
    EBBMARK_LISTEN: `127.0.0.1:${main}`,
    EBBMARK_STORE: `sqlite:${join(directory, 'ebbmark.db')}`,
  };
  // `new pg.Pool()` takes its address from the environment, as a reader's does.
  const needsPostgres = blocks.some(({ text }) => text.includes('new pg.Pool()'));
  const postgres = needsPostgres && noPostgres === null ? await startPostgres() : null;
  if (postgres !== null) Object.assign(env, { PGHOST: postgres.connection.host, PGUSER: postgres.connection.user });
  const lasting: Running[] = [];
  const start = (command: string, args: readonly string[], cwd = directory): Running => {
    const running = new Running(spawn(command, args, { cwd, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] }));
    return running;
  };
  const serve = async (text: string): Promise<void> => {
    // The packages are installed already.
    const isInClone = /\bnpm start\b/.test(text);
    const server = start(shell, ['-c', text.replace('npm ci && ', '')], isInClone ? ROOT : directory);
    lasting.push(server);
    await server.until(/listening|Listening/);
  };
  const waitingCalls = async (): Promise<number> => {
    const answer = await fetch(`${env.EBBMARK_URL}/status`, { headers: { accept: 'application/json' } });
    return ((await answer.json()) as { readonly queue: { readonly waiting: number } }).queue.waiting;
  };
  /** Resolves once it waits for tasks: then it hears of signals. */
  const work = async (file: string): Promise<void> => {
    const before = await waitingCalls();
    const worker = program(file);
    lasting.push(worker);
    await Promise.race([
      vi.waitFor(async () => expect(await waitingCalls()).toBeGreaterThan(before), { timeout: 60_000, interval: 100 }),
      worker.success(file).then((out) => Promise.reject(new Error(`${file} ended by itself\n${out}`))),
    ]);
  };
  const program = (file: string): Running =>
    file.endsWith('ts')
      ? start(process.execPath, [join(ROOT, 'node_modules/tsx/dist/cli.mjs'), file])
      : start(process.execPath, [...(file.includes('.test.') ? ['--test'] : []), file]);

  let out = '';
  try {
    await install(directory);
    if (!blocks.some(({ text }) => /\bnpm start\b/.test(text))) await serve('npx ebbmark serve');
    for (const { file, text } of blocks) if (file !== null) await writeFile(join(directory, file), ownPorts(text));
    const commands = blocks.filter(({ language }) => language === 'sh').map(({ text }) => text);

    for (const { language, file, text } of blocks) {
      if (needsPostgres && postgres === null && text.includes('new pg.Pool()')) continue;
      if (language === 'sh' && ELSEWHERE.test(text)) {
        await start(shell, ['-n', '-c', text]).success(text);
      } else if (language === 'sh' && LASTING.test(text)) {
        await serve(ownPorts(text));
      } else if (language === 'sh') {
        const [, named] = /^node (\S+)\n$/.exec(text) ?? [];
        const source = blocks.find((block) => block.file === named);
        if (source !== undefined && WORKER.test(source.text)) await work(named!);
        else out += await start(shell, ['-e', '-c', ownPorts(text)]).success(text);
      } else if (file !== null && !commands.some((command) => command.includes(file))) {
        if (WORKER.test(text)) await work(file);
        else out += await program(file).success(file);
      }
    }
    return { out: out + (await endAll(lasting)) };
  } finally {
    for (const running of lasting) running.kill('SIGKILL');
    await postgres?.stop();
    await rm(directory, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Workers first, then the servers they speak to. Each has to end well. */
async function endAll(lasting: Running[]): Promise<string> {
  let out = '';
  for (const running of [...lasting].reverse()) {
    running.kill('SIGTERM');
    out += await running.success('what was to end on SIGTERM');
  }
  return out;
}

/** The package as npm would install it, beside a library that a page uses. */
async function install(directory: string): Promise<void> {
  await mkdir(join(directory, 'node_modules/.bin'), { recursive: true });
  await symlink(ROOT, join(directory, 'node_modules/ebbmark'));
  for (const name of ['better-sqlite3', 'pg', 'zod']) {
    await symlink(join(ROOT, 'node_modules', name), join(directory, 'node_modules', name));
  }
  const command = join(directory, 'node_modules/.bin/ebbmark');
  await writeFile(command, `#!/bin/sh\nexec "${process.execPath}" "${join(ROOT, 'dist/bin.cjs')}" "$@"\n`);
  await chmod(command, 0o755);
}

class Running {
  readonly #child: ChildProcess;
  readonly #ended: Promise<number | null>;
  readonly #looks = new Set<() => void>();
  #out = '';

  constructor(child: ChildProcess) {
    this.#child = child;
    for (const stream of [child.stdout!, child.stderr!]) {
      stream.setEncoding('utf8').on('data', (chunk: string) => {
        this.#out += chunk;
        for (const look of this.#looks) look();
      });
    }
    this.#ended = once(child, 'close').then(([code, signal]) => (signal === 'SIGTERM' ? this.#afterSigterm() : code));
  }

  /** Resolves with all that it printed, once it has ended well. */
  async success(what: string): Promise<string> {
    const code = await this.#ended;
    if (code !== 0) throw new Error(`ended with ${code}: ${what}\n${this.#out}`);
    return this.#out;
  }

  /** The signal went to the shell as well, which has no way to end well. What it ran says so itself. */
  #afterSigterm(): number | null {
    return /"stopped"/.test(this.#out) ? 0 : null;
  }

  until(pattern: RegExp): Promise<void> {
    return new Promise((resolve, reject) => {
      const look = () => {
        if (pattern.test(this.#out)) resolve();
      };
      this.#looks.add(look);
      void this.#ended.then((code) => reject(new Error(`ended with ${code} before ${pattern}\n${this.#out}`)));
      look();
    });
  }

  /** The shell and all that it started. */
  kill(signal: NodeJS.Signals): void {
    try {
      process.kill(-this.#child.pid!, signal);
    } catch {
      // All of them have ended.
    }
  }
}
