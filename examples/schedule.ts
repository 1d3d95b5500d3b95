/**
 * A schedule: `npx tsx examples/schedule.ts`
 *
 * It enqueues one task at each time of a cron pattern, even if servers crash. This one runs every second, to show something quickly.
 * A typical pattern is `30 8 * * MON-FRI`, in the time zone `Europe/Berlin`.
 */
import { openQueue } from 'ebbmark';

// In memory, the schedule ends with this process. In a file (`sqlite:./tasks.db`) or a keyspace (`cassandra://…`), it
// continues.
const queue = await openQueue({ store: 'sqlite::memory:' });

const schedule = await queue.setSchedule('heartbeat', {
  topic: 'monitor',
  pattern: '* * * * * *',
  timeZone: 'Europe/Berlin',
  payload: { check: 'disk' },
  // An old check is useless, so the task expires after a minute.
  ttlMs: 60_000,
});
console.log('next runs:', schedule.next.map((at) => new Date(at).toISOString()).join(', '));

for (let done = 0; done < 3;) {
  for (const task of await queue.lease({ topics: ['monitor'], max: 10, waitMs: 10_000 })) {
    console.log(`run of ${task.metadata['ebbmark-fired-for']}:`, task.payload);
    await queue.settle({ ack: [{ leaseId: task.leaseId }] });
    done++;
  }
}

const { fired, missed } = await queue.schedule('heartbeat');
console.log(`${fired} runs, ${missed} missed`);
// Without this, the schedule would go on. Tasks that it has enqueued stay.
await queue.deleteSchedule('heartbeat');
await queue.stop();
