import { type OpenOptions, openTables } from '../open.ts';
import { readSeal, StoreSealedError } from '../storage/seal.ts';
import { auditStore } from './audit.ts';
import type { AuditOptions } from './audit-context.ts';
import type { AuditReport } from './report.ts';

/**
 * Opens a store, audits it, and closes it.
 * @throws the errors of `openTables` and `auditStore`
 * @throws StoreSealedError for an incomplete copy
 */
export async function auditAt(open: OpenOptions, options: AuditOptions): Promise<AuditReport> {
  const store = await openTables(open);
  try {
    const seal = await readSeal(store);
    // Refuses an incomplete copy. `auditStore` cannot do so, because `ebbmark copy` calls it on the sealed target.
    if (seal?.state === 'target') throw new StoreSealedError(store.description, seal);
    return await auditStore(store, options);
  } finally {
    await store.close();
  }
}
