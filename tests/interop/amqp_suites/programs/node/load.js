// amqplib with a confirm channel. It does not reconnect, so a closed connection ends the program with an error.
// events.py describes how it talks to the checker.
import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import amqp from 'amqplib';

const WINDOW = 50; // unconfirmed messages
const name = process.env.RUN_NAME;
const record = (kind, value = '') => appendFileSync('events', `${kind} ${value}\n`);

const connection = await amqp.connect(process.env.AMQP_URL);
connection.on('close', (error) => record('error', `the connection was closed: ${error}`));

const consumer = await connection.createChannel();
await consumer.assertExchange(name, 'topic');
await consumer.assertQueue(name, { arguments: { 'x-queue-type': 'quorum' } });
await consumer.bindQueue(name, name, 'order.*');
await consumer.prefetch(Number(process.env.PREFETCH));
let handled = Promise.resolve(); // One message at a time.
await consumer.consume(name, (message) => {
  handled = handled.then(async () => {
    if (!existsSync('killed')) await sleep(100);
    const id = message.content.toString();
    if (message.properties.headers.id !== Number(id)) record('error', `message ${id} lost its header`);
    record('consumed', id);
    consumer.ack(message);
  });
});

const publisher = await connection.createConfirmChannel();
publisher.on('return', (message) => record('error', `message ${message.content} was returned`));
let unconfirmed = 0;
for (let id = 0; !existsSync('stop'); id += 1) {
  await sleep(5);
  if (unconfirmed === WINDOW) continue;
  unconfirmed += 1;
  record('sent', id);
  const options = { persistent: true, mandatory: true, headers: { id } };
  publisher.publish(name, 'order.placed', Buffer.from(`${id}`), options, (error) => {
    unconfirmed -= 1;
    if (error) record('error', `message ${id}: ${error}`);
    else record('confirmed', id);
  });
}
await publisher.waitForConfirms();
record('finished');
