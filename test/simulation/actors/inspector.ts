import { prefixOf } from '../scenario.ts';
import { Client } from './client.ts';

/** The actor that sets the topics up, and reads them after the load. */
export class Inspector extends Client {
  async configureTopics(): Promise<void> {
    for (const { name, patch } of this.world.scenario.topics) await this.configureWithRetry(name, patch);
  }

  /** Resumes all prefixes and topics, and waits until the last delayed task is due. */
  async prepareDrain(): Promise<void> {
    const { topics } = this.world.scenario;
    for (const prefix of new Set(topics.map(({ name }) => prefixOf(name))))
      await this.configureWithRetry(prefix, { paused: false });
    for (const { name, patch } of topics) {
      // Also turns `stopAtDead` off, because a dead letter would block the drain for ever.
      await this.configureWithRetry(name, { paused: false, ...(patch.stopAtDead ? { stopAtDead: false } : {}) });
    }
    await this.sleep(this.world.lastDueAt - this.world.loop.now);
  }

  /** Reads the final state of all topics and tasks. The calls enter the history, where the checker verifies them. */
  async readFinalState(): Promise<void> {
    const { scenario, enqueued: known } = this.world;
    for (const { name } of scenario.topics) {
      await this.counts(name);
      await this.drained(name, 0);
      await this.cursors(name);
      const listed = await this.list(name, null);
      // Looks up by id each task that the list lacks. Also looks up listed tasks that have a message id, to check that
      // reusing a message id does not hide the older task.
      const seen = new Set(
        listed.kind === 'ok' ? listed.value.flatMap(({ id, messageId }) => (messageId === null ? id : [])) : [],
      );
      for (const id of new Set(known.filter(({ topic }) => topic === name).map((task) => task.id))) {
        if (!seen.has(id)) await this.task(name, id);
      }
    }
    if (scenario.schedule !== null) await this.list(scenario.schedule.topic, null);
  }
}
