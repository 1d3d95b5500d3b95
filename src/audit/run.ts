import { type OpenOptions, openTables } from '../open.ts';
import { StoreSealedError } from '../storage/seal.ts';
import { type AuditOptions, auditStore } from './audit.ts';
import type { AuditReport } from './report.ts';

/**
 * Opens a store, audits it, and closes it.
 * @throws the errors of `openTables`
 * @throws StoreSealedError for an incomplete copy, and for a repair of its source. The copy relies on an unchanged source
 */
export async function auditAt(open: OpenOptions, options: AuditOptions): Promise<AuditReport> {
  const store = await openTables(open);
  try {
    const [seal] = await store.scan('seal', null, 1);
    if (seal?.state === 'target' || (seal?.state === 'source' && options.repair)) {
      throw new StoreSealedError(store.description, seal);
    }
    return await auditStore(store, options);
  } finally {
    await store.close();
  }
}
