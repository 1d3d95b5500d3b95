import 'reflect-metadata';
import { Injectable, Module, type OnApplicationBootstrap } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Queue } from './queue.js';

@Injectable()
class MailWorker implements OnApplicationBootstrap {
  constructor(private readonly queue: Queue) {}

  onApplicationBootstrap(): void {
    const subscriber = this.queue.client.subscriber('mail/*');
    void subscriber.run(({ payload }) => this.send(payload), { concurrency: 10 });
  }

  async send(mail: { to: string }): Promise<void> {
    console.log(`Sending a mail to ${mail.to}`);
  }
}

@Module({ providers: [Queue, MailWorker] })
class WorkerModule {}

const app = await NestFactory.createApplicationContext(WorkerModule);
app.enableShutdownHooks();
