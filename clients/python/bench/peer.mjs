// The same two roles as in request_reply.py, by the TypeScript client.
import { Client } from '../../../dist/client/index.js';

const [role, url, topic, callers, seconds] = process.argv.slice(2);
const client = new Client(url);
if (role === 'answer') {
  console.log('ready');
  await client.subscriber(topic).run((task) => task.payload, { concurrency: Number(callers) });
} else {
  const publisher = client.publisher();
  const payload = 'x'.repeat(200);
  const start = performance.now();
  let count = 0;
  await Promise.all(
    Array.from({ length: Number(callers) }, async () => {
      while (performance.now() - start < Number(seconds) * 1000) {
        const task = await publisher.publish(topic, payload);
        if ((await task.result()) !== payload) throw new Error('a wrong result');
        count++;
      }
    }),
  );
  console.log((count * 1000) / (performance.now() - start));
  client.close();
}
