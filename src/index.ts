export * from './api/queue.ts';
export { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from './core/errors.ts';
export { DEFAULT_SETTINGS, type RateSettings, type TopicSettings } from './core/settings.ts';
export type { TlsCredentials, TlsSource } from './core/tls.ts';
export {
  type CopyOptions,
  migrateStore,
  type OpenOptions,
  openQueue,
  type QueueLogger,
  type SavedCopy,
  StoreSealedError,
  saveBackup,
} from './open.ts';
export { type Dashboard, type DashboardOptions, serveDashboard } from './serve-dashboard.ts';
export {
  type Migration,
  type Snapshot,
  StoreDamagedError,
  StoreInUseError,
  StoreMissingError,
  type StoreSpace,
  StoreUnavailableError,
} from './storage/store.ts';
