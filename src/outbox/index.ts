/** `ebbmark/outbox` publishes tasks and writes the user's data in one transaction. */
export type { PostgresClient, PostgresPool } from '../transaction/postgres.ts';
export type { SqliteDatabase } from '../transaction/sqlite.ts';
export type { OutboxDatabase } from './database.ts';
export { type OnceOptions, Outbox, type RelayOptions } from './outbox.ts';
export { postgres } from './postgres.ts';
export { sqlite } from './sqlite.ts';
export { type OutboxOptions, taskText } from './task.ts';
