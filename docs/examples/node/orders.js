// Publishes 10,000 orders, then handles orders until Ctrl-C or SIGTERM.
import { Broker } from './broker.js';
import { consume } from './consumer.js';
import { Publisher } from './publisher.js';

const stopping = new AbortController();
process.once('SIGINT', () => stopping.abort());
process.once('SIGTERM', () => stopping.abort());

const broker = new Broker('localhost:2221', 'sybline', process.env.SYB_PASSWORD);
await broker.login();
await broker.call('CreateQueue', {
  routingKey: 'orders', name: 'orders', size: 100_000, retryLimit: 3, hasDLQueue: true,
});

const orders = Array.from({ length: 10_000 }, (_, number) => Buffer.from(`order ${number}`));
await new Publisher(broker).publish('orders', orders);
console.log('published', orders.length);

let handled = 0;
await consume(broker, 'orders', stopping.signal, async (order) => {
  // If the handler throws, the message is nacked.
  handled += 1;
  if (handled % 1_000 === 0) console.log('handled', handled);
});
await broker.close();
