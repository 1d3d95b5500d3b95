import { Injectable, type OnApplicationShutdown } from '@nestjs/common';
import { Client } from 'ebbmark/client';

@Injectable()
export class Queue implements OnApplicationShutdown {
  readonly client = new Client(process.env.EBBMARK_URL ?? 'http://127.0.0.1:8080', { retryMs: 2_000 });
  readonly publisher = this.client.publisher();

  /** Finishes the running tasks. Nest calls it on SIGTERM, after its last HTTP response. */
  async onApplicationShutdown(): Promise<void> {
    await this.client.drain();
  }
}
