export * from './diagnostics.ts';
export * from './keys.ts';
export * from './leases.ts';
export * from './schedules.ts';
export * from './server-status.ts';
export * from './tasks.ts';
export * from './topic-settings.ts';
export * from './topics.ts';
