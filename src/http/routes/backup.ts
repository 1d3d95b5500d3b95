import type { Queue } from '../../api/queue.ts';
import { Empty } from '../../api/schemas/common.ts';
import type { App, RouteContext } from '../app.ts';
import { backupStream } from '../delivery/backup-stream.ts';

const SQLITE_TYPE = 'application/vnd.sqlite3';

const bytes = (description: string, type: string) => ({
  description,
  content: { [type]: { schema: { type: 'string', format: 'binary' } } },
});

/** Sends a copy of the whole store. */
export function backupRoute(app: App, { log }: RouteContext, queue: Pick<Queue, 'backup'>): void {
  app.get(
    '/v1/admin/backup',
    {
      schema: {
        operationId: 'backup',
        summary: 'Download a copy of the SQLite store while the queue goes on; see also `ebbmark backup`',
        tags: ['admin'],
        querystring: Empty,
        response: { 200: bytes('The copy, as a SQLite file', SQLITE_TYPE) },
      },
      config: { access: { roles: ['admin'], allTopics: true }, docs: { codes: ['unsupported'] }, budget: 'service' },
      // Disables HEAD, which would start a backup that no client reads.
      exposeHeadRoute: false,
    },
    async (_request, reply) => {
      const backup = await queue.backup();
      const stream = backupStream(backup);
      stream.on('error', (error) => log?.warn({ err: error }, 'failed to send a backup'));
      return reply
        .type(SQLITE_TYPE)
        .header('content-length', backup.bytes)
        .header('content-disposition', 'attachment; filename="ebbmark-backup.db"')
        .send(stream);
    },
  );
}
