/**
 * Preload this file to make a server fail. After SIGUSR2, SQLite calls throw disk errors and unexpected errors in turn.
 * SIGWINCH causes uncaught errors. All these errors contain as much sensitive data as they can.
 */
import Database from 'better-sqlite3';

const BUG = process.env.TEST_BUG ?? '';
const telling = (what: unknown): Error =>
  Object.assign(
    new Error(`${BUG}: ${JSON.stringify(what)}\n    at ${BUG} (${BUG}:1:1)`, { cause: new TypeError(BUG) }),
    {
      code: 'ERR_UNFORESEEN',
      input: BUG,
      values: what,
    },
  );

process.on('SIGUSR2', () => {
  const statement = Object.getPrototypeOf(new Database(':memory:').prepare('SELECT 1')) as Record<string, unknown>;
  let calls = 0;
  for (const method of ['run', 'get', 'all', 'iterate']) {
    statement[method] = (...values: unknown[]) => {
      throw calls++ % 2 === 0 ? new Database.SqliteError('disk I/O error', 'SQLITE_IOERR_WRITE') : telling(values);
    };
  }
  process.stdout.write('the store fails from now on\n');
});

process.on('SIGWINCH', () => {
  setImmediate(() => {
    // A second uncaught failure follows the first.
    throw BUG;
  });
  throw telling(BUG);
});
