export { EbbmarkRequestManager, type RequestManagerOptions } from './request-manager.ts';
