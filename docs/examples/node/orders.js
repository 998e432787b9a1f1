// Publishes 10,000 orders and a reminder, then handles them until Ctrl-C or SIGTERM.
import { Broker } from './broker.js';
import { consume } from './consumer.js';
import { Publisher } from './publisher.js';

const stopping = new AbortController();
process.once('SIGINT', () => stopping.abort());
process.once('SIGTERM', () => stopping.abort());

const broker = new Broker('localhost:2221,localhost:2222,localhost:2223', 'sybline', process.env.SYB_PASSWORD);
await broker.login();
await broker.call('CreateQueue', {
  routingKey: 'orders', name: 'orders', size: 100_000, retryLimit: 3, hasDLQueue: true,
});

const publisher = new Publisher(broker);
const orders = Array.from({ length: 100 }, (_, number) => Buffer.from(`order ${number}`));
await Promise.all(Array.from({ length: 100 }, () => publisher.publish('orders', orders)));
console.log('published 10000');

const options = { headers: { customer: 'acme' }, delayMs: 2_000, uniqueKey: 'remind acme' };
for (const _ of [1, 2]) {
  console.log('reminder stored:', await publisher.publish('orders', [Buffer.from('reminder')], options));
}

let handled = 0;
await consume(broker, 'orders', stopping.signal, async (body, headers) => {
  // If the handler throws, the message is nacked.
  if (headers.customer) return console.log(`${body} for ${headers.customer}`);
  handled += 1;
  if (handled % 1_000 === 0) console.log('handled', handled);
});
await broker.close();
