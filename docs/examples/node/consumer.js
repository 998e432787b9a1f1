import { randomUUID } from 'node:crypto';
import { on } from 'node:events';
import { SILENCE_MS } from './broker.js';

const CONCURRENCY = 16; // handlers that run at once, and so the prefetch
const KEEPALIVE_MS = 2_000; // the member responds to each, so that silence means a failure

/** Call `handle(body, headers)` for each message. Once `signal` aborts, finish the running handlers and return. */
export async function consume(broker, queue, signal, handle) {
  const subscription = randomUUID();
  const held = new Map(); // jobs by message id, from their delivery until their ack or nack is stored
  const calls = []; // earlier calls stay open until one has resumed, because closing them requeues their messages
  let session; // what the next call resumes
  let attempt = 0;
  let running = 0;
  let current; // the call that takes acks, if there is one
  let requests = 0; // on that call

  const isDone = () => signal.aborted && !running && !held.size;

  function send(request) {
    current?.write(request);
    requests += 1;
  }

  function settle(id, job, credit) {
    send({ [job.result]: { ids: [id] }, credit });
    job.request = current && requests;
  }

  async function run(id, body, headers) {
    const job = {};
    held.set(id, job);
    running += 1;
    try {
      await handle(body, headers);
      job.result = 'done';
    } catch (error) {
      console.error(`message ${id} is nacked:`, error);
      job.result = 'returned';
    }
    running -= 1;
    const credit = signal.aborted ? 0 : 1;
    if (held.get(id) === job) settle(id, job, credit);
    else send({ credit }); // its lease was lost
  }

  /** Continue on a call that has sent its first response. */
  function adopt(call, { id, kept }) {
    [current, requests, session, attempt] = [call, 1, id, 0];
    calls.splice(0, calls.length - 1).forEach(close);
    const keptIds = new Set(kept ? expand(kept).map(([each]) => each) : []);
    for (const [each, job] of held) {
      if (!keptIds.has(each)) held.delete(each); // its ack is stored, or its lease was lost
      else if (job.result) settle(each, job, 0);
    }
    if (!signal.aborted) send({ credit: CONCURRENCY - running });
  }

  function deliver(response) {
    for (const [id, job] of held) if (job.request <= Number(response.answered)) held.delete(id);
    let at = 0;
    for (const [id, row] of signal.aborted ? [] : expand(response)) {
      const body = response.bodies.subarray(at, at + response.sizes[row]);
      at += body.length;
      run(id, body, response.headers[response.headerNumbers[row] ?? 0]?.texts ?? {});
    }
  }

  /** Open a call, and use it until it ends, fails or falls silent. */
  async function receive({ streams }) {
    const metadata = broker.metadata.clone();
    metadata.set('syb-resumable', 'true');
    const call = streams.consume(metadata);
    calls.push(call);
    call.on('error', () => streams.close()).on('end', () => streams.close());
    attempt = (attempt % 32_767) + 1;
    call.write({ queue, subscription, resume: session && { session, attempt, held: { ids: [...held.keys()] } } });
    const silent = new AbortController();
    const silence = setTimeout(() => silent.abort(), SILENCE_MS);
    const keepalives = setInterval(() => send({ keepalive: true }), KEEPALIVE_MS);
    try {
      for await (const [response] of on(call, 'data', { signal: silent.signal, close: ['end'] })) {
        silence.refresh();
        if (response.session) adopt(call, response.session);
        deliver(response);
        if (isDone()) {
          current = undefined;
          call.end(); // messages that were not started are requeued without a failed attempt
        } else if (response.ending) return;
      }
    } catch (error) {
      if (silent.signal.aborted) return console.error('leaving a silent member');
      calls.pop();
      throw error;
    } finally {
      current = undefined;
      clearTimeout(silence);
      clearInterval(keepalives);
    }
  }

  try {
    for (let turn = 0; !isDone(); turn += 1) await receive(broker.connect(turn)).catch((error) => broker.recover(error));
  } finally {
    calls.forEach(close);
  }
}

function close(call) {
  call.end();
  setTimeout(() => call.cancel(), SILENCE_MS).unref();
}

/** Return [id, row] for each message. A column is omitted if all its values are the default. */
function expand({ ids, counts }) {
  return ids.flatMap((first, row) => (
    Array.from({ length: counts[row] ?? 1 }, (_, place) => [String(BigInt(first) + BigInt(place)), row])));
}
