/** Ebbmark as a server on a SQLite file. The client combines concurrent publishes into one request. */
import { Client } from '../../../dist/client/index.js';
import { workOf } from './ebbmark.mjs';

export async function open({ ebbmark }) {
  const client = new Client(ebbmark);
  const publisher = client.publisher();
  return {
    enqueue: (topic, payload) => publisher.publish(topic, payload),
    enqueueAll: (topic, all) => publisher.publishMany(all.map((payload) => ({ topic, payload }))),
    work: workOf(client),
  };
}
