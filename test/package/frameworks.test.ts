/** The examples for web frameworks, on a real server: each takes a request, publishes a task, and stops on SIGTERM. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { serverForTest } from '../http/support/server.ts';
import { freePort } from '../support/free-port.ts';
import { install, type Project, root, run, TSC } from './project.ts';

let project: Project;

beforeAll(async () => {
  project = await install(join(root, 'examples/frameworks'), ['@types/node@26']);
  await run(process.execPath, [TSC, '-p', 'nest'], { cwd: project.path });
});
afterAll(() => project?.remove());

function start(args: readonly string[], env: Readonly<Record<string, string>>): ChildProcess {
  const stdio = ['ignore', 'pipe', 'inherit'] as const;
  const child = spawn(process.execPath, args, {
    cwd: project.path,
    env: { ...process.env, ...env },
    stdio: [...stdio],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  return child;
}

async function stop(child: ChildProcess): Promise<number | string> {
  const ended = once(child, 'exit');
  child.kill('SIGTERM');
  const [code, signal] = await ended;
  return code ?? signal;
}

const NEXT = ['node_modules/next/dist/bin/next'];

test.each([
  { name: 'Express', web: ['express.js'], worker: 'worker.js', ends: 0 },
  { name: 'Fastify', web: ['fastify.js'], worker: 'worker.js', ends: 0 },
  // Nest sends itself the signal again when all is done.
  { name: 'Nest', web: ['nest/dist/web.js'], worker: 'nest/dist/worker.js', ends: 'SIGTERM' },
  { name: 'Next.js', web: [...NEXT, 'start', 'nextjs', '-H', '127.0.0.1'], worker: 'worker.js', ends: 143 },
])('$name', async ({ name, web, worker, ends }) => {
  const server = await serverForTest();
  if (name === 'Next.js') {
    // A queue without a server, too: its schema has to come along.
    await project.write(
      'nextjs/app/embedded/route.js',
      `import { openQueue } from 'ebbmark';
       export async function GET() {
         const queue = await openQueue({ store: 'sqlite::memory:' });
         await queue.enqueue('mail/welcome', { payload: 'hello' });
         const [task] = await queue.lease();
         await queue.stop();
         return Response.json(task.payload);
       }`,
    );
    await run(process.execPath, [...NEXT, 'build', 'nextjs'], {
      cwd: project.path,
      env: { ...process.env, NEXT_TELEMETRY_DISABLED: '1' },
    });
  }
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const webProcess = start(web, { EBBMARK_URL: server.url, PORT: String(port) });
  const post = async (): Promise<number> => {
    const headers = { 'content-type': 'application/json' };
    const response = await fetch(`${url}/mail`, { method: 'POST', headers, body: '{"to":"ada@example.org"}' });
    return response.status;
  };
  await expect.poll(() => post().catch(() => 'no answer yet'), { timeout: 120_000 }).toBe(202);
  if (name === 'Next.js') expect(await (await fetch(`${url}/embedded`)).json()).toBe('hello');

  const workerProcess = start([worker], { EBBMARK_URL: server.url });
  const output = text(workerProcess.stdout!);
  await expect.poll(() => server.queue.status(), { timeout: 120_000 }).toMatchObject({ ready: 0, leased: 0 });
  expect(await stop(workerProcess)).toBe(worker === 'worker.js' ? 0 : ends);
  expect(await output).toMatch(/^Sending a mail to ada@example\.org$/m);
  expect(await stop(webProcess)).toBe(ends);
});
