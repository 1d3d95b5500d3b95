import cassandra from 'cassandra-driver';
import { expect, test } from 'vitest';
import { serializeRefreshes } from '../../src/storage/cassandra/cql/control-connection.ts';

test("two failures at once do not make the driver's control connection reconnect twice at a time", async () => {
  const client = new cassandra.Client({ contactPoints: ['127.0.0.1:1'], localDataCenter: 'none' });
  const steps: string[] = [];
  client.on('log', (_level, _source, message: string) => {
    if (/^Trying to acquire|could not reconnect, scheduling/.test(message)) steps.push(message.split(' ')[0]!);
  });
  serializeRefreshes(client, (error) => steps.push(String(error)));
  const control = (client as unknown as { controlConnection: { _refresh(): Promise<void>; shutdown(): void } })
    .controlConnection;
  await Promise.all([control._refresh(), control._refresh()]);
  control.shutdown();
  expect(steps).toEqual(['Trying', 'ControlConnection', 'Trying', 'ControlConnection']);
});
