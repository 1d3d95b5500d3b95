/** Objects that a client must not keep. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect } from 'vitest';
import { eventually } from '../http/support/server.ts';
import { tasksOf } from '../support/queue.ts';
import { it, startWorld } from './support/queue.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

it('a client keeps no subscriber whose iteration has ended', async () => {
  const { client, queue } = await startWorld('over HTTP');
  await queue.enqueue('t', tasksOf(3));
  const takeOne = async () => {
    const subscriber = client.subscriber('t');
    for await (const task of subscriber) {
      await task.success();
      break;
    }
    return new WeakRef(subscriber);
  };
  const used = [await takeOne(), await takeOne(), await takeOne()];
  await eventually(() => {
    collect();
    return used.some((subscriber) => subscriber.deref() === undefined);
  });
});

it('a client keeps no subscriber whose iteration has failed', async ({ connect }) => {
  const client = connect({ onError: () => {} });
  const fail = async () => {
    const subscriber = client.subscriber('t', { priorities: [77] });
    const next = subscriber[Symbol.asyncIterator]().next();
    expect(await next.catch(({ code }) => code)).toBe('invalid-input');
    return new WeakRef(subscriber);
  };
  const used = [await fail(), await fail(), await fail()];
  await eventually(() => {
    collect();
    return used.some((subscriber) => subscriber.deref() === undefined);
  });
});
