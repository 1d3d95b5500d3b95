import { writeSync } from 'node:fs';
import { threadId } from 'node:worker_threads';
import { UnrecoverableError } from '../../../dist/client/errors.js';

export default function handle({ payload, progress, isLastAttempt, snooze }) {
  if (payload === 'snooze') return snooze('10ms', { payload: 'url' });
  if (payload === 'snooze with a URL') return snooze(0, { payload: { link: new URL('https://example.org/') } });
  if (progress instanceof Uint8Array) return [payload, progress].map(({ buffer }) => [...new Uint8Array(buffer)]);
  if (payload instanceof Uint8Array) return payload.reverse();
  if (payload === 'url') return { link: new URL('https://example.org/') };
  if (payload === 'error') return new Error('returned');
  if (payload === 'map') return new Map();
  if (payload === 'stray') return new Promise(() => void Promise.reject(new Error('stray')));
  if (payload === 'unawaited') return void Promise.reject(new Error('unawaited'));
  if (payload === 'block') {
    writeSync(1, String(process.pid));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 120_000);
  }
  if (payload === 'spin') for (;;);
  if (payload === 'exit') process.exit(3);
  if (payload === 'kill') process.kill(process.pid, 'SIGKILL');
  if (payload === 'signal') process.kill(process.pid, 'SIGTERM');
  if (payload === 'refuse') throw Object.assign(new UnrecoverableError('not an image'), { code: 'E_IMAGE' });
  return { where: `${process.pid}/${threadId}`, isLastAttempt };
}
