// Publishes 100 orders and a reminder, then handles them until Ctrl-C or SIGTERM.
import { Broker } from './broker.js';
import { consume } from './consumer.js';

const stopping = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stopping.abort());

const broker = new Broker('localhost:2221,localhost:2222,localhost:2223', 'sybline', process.env.SYB_PASSWORD);
await broker.login();
await broker.call('CreateQueue', { routingKey: 'orders', name: 'orders', size: 100_000, retryLimit: 3 });

const orders = Array.from({ length: 100 }, (_, n) => ({ routingKey: 'orders', body: Buffer.from(`order ${n}`) }));
await Promise.all(orders.map((order) => broker.publish(order)));

const reminder = {
  routingKey: 'orders',
  body: Buffer.from('reminder'),
  headers: { texts: { customer: 'acme' } },
  delayMs: 2_000,
  uniqueKey: 'remind acme',
  uniqueUntil: 'ack',
};
await broker.publish(reminder);
await broker.publish(reminder); // dropped, because its unique key is taken

await consume(broker, 'orders', stopping.signal, async (body, headers) => {
  console.log(`handled ${body}`, JSON.stringify(headers)); // if the handler throws, the message is nacked
});
