/**
 * Stores the tasks of a topic in a database, each exactly once: `npx tsx examples/ingest.ts [URL]`. Without a URL, the
 * queue runs in this process.
 */
import Database from 'better-sqlite3';
import { openQueue } from 'ebbmark';
import { Client } from 'ebbmark/client';
import { Pipeline, topic } from 'ebbmark/ingest';
import { sqlite } from 'ebbmark/ingest/sqlite';

interface Order {
  readonly id: number;
  readonly cents: number;
}

const queue = process.argv[2] ?? (await openQueue({ store: 'sqlite::memory:' }));
const client = new Client(queue);
const publisher = client.publisher();

const database = new Database(':memory:');
database.exec('CREATE TABLE orders (id INTEGER, cents INTEGER)');

const pipeline = new Pipeline({
  name: 'orders',
  from: topic(client, 'orders/*'),
  messages: 'inline',
  into: sqlite(database),
  // Called in an open transaction. These rows are committed together with the note that their orders are done.
  write(orders: readonly Order[], transaction) {
    const insert = transaction.prepare('INSERT INTO orders VALUES (?, ?)');
    for (const { id, cents } of orders) insert.run(id, cents);
    if (pipeline.counts.records + orders.length === 1_000) stop.abort();
  },
});

const stop = new AbortController();
const running = pipeline.run({ signal: stop.signal });
await Promise.all(
  Array.from({ length: 1_000 }, (_, id) => publisher.publish(`orders/${id % 10}`, { id, cents: 100 + id })),
);
await running;

console.log(database.prepare('SELECT count(*) AS orders, count(DISTINCT id) AS different FROM orders').get());
await client.drain();
if (typeof queue !== 'string') await queue.stop();
