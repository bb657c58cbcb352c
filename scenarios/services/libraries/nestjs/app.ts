// A worker and a producer on the RabbitMQ transport of NestJS. Usage: node app.js worker|producer
import 'reflect-metadata';
import { Controller, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ClientProxyFactory, Ctx, EventPattern, Payload, RmqContext, Transport } from '@nestjs/microservices';
import { lastValueFrom } from 'rxjs';
import { produce, work } from '../jobs.mjs';

const options = {
  urls: [String(process.env.AMQP_URL)],
  queue: 'jobs',
  queueOptions: { durable: true, arguments: { 'x-queue-type': 'quorum' } },
  persistent: true,
};

@Controller()
class Jobs {
  @EventPattern('job')
  async handle(@Payload() job: string, @Ctx() context: RmqContext) {
    await work(job);
    context.getChannelRef().ack(context.getMessage());
  }
}

@Module({ controllers: [Jobs] })
class Worker {}

if (process.argv[2] === 'worker') {
  const worker = await NestFactory.createMicroservice(Worker, {
    transport: Transport.RMQ,
    options: { ...options, noAck: false, prefetchCount: 5 },
  });
  worker.enableShutdownHooks();
  await worker.listen();
} else {
  const client = ClientProxyFactory.create({ transport: Transport.RMQ, options });
  await produce((job) => lastValueFrom(client.emit('job', job), { defaultValue: null }));
  await client.close();
  process.exit();
}
