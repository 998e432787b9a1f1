// Publishes and consumes with the example's files until its input ends, and prints what happens.
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { Broker } from './broker.js';
import { consume } from './consumer.js';

const stopping = new AbortController();
const stopped = once(process.stdin.resume(), 'end').then(() => stopping.abort());
const broker = new Broker(process.env.ADDRESSES, 'sybline', process.env.SYB_PASSWORD);
await broker.login();

async function call(key, caller) {
  for (let number = 0; !stopping.signal.aborted; number += 1) {
    const body = `${caller}-${number}`;
    const message = { routingKey: key, body: Buffer.from(body) };
    const outcome = await broker.publish(message).then(() => 'confirmed', () => 'failed');
    console.log(outcome, body);
    await pause(100);
  }
}

const callers = ['nowhere', ...Array(6).fill('jobs')].map(call);
await consume(broker, 'jobs', stopping.signal, async (body) => {
  console.log(`started ${body}`);
  if (`${body}` === 'bad') throw new Error('a bad job');
  await (`${body}` === 'long' ? stopped : pause(50));
});
await Promise.all(callers);
