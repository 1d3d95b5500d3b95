import { Client } from 'ebbmark/client';

const client = new Client(process.env.EBBMARK_URL ?? 'http://127.0.0.1:8080');
process.once('SIGTERM', () => client.drain()); // finish the running tasks, then exit

await client.subscriber('mail/*').run(
  async ({ payload }) => {
    console.log(`Sending a mail to ${payload.to}`);
  },
  { concurrency: 10 },
);
