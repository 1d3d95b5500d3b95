import { Client } from 'ebbmark/client';

const client = new Client(process.env.EBBMARK_URL ?? 'http://127.0.0.1:8080', { retryMs: 2_000 });
const publisher = client.publisher();

/** @param {Request} request */
export async function POST(request) {
  const task = await publisher.publish('mail/welcome', await request.json());
  return Response.json({ task: task.id }, { status: 202 });
}
