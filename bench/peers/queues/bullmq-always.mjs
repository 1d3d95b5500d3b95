/** BullMQ with the promise that Ebbmark makes: Redis syncs each write to the disk before it answers. */
import { open as openBullMq } from './bullmq.mjs';

export const open = (servers, topics) => openBullMq(servers, topics, 'always');
