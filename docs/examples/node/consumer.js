import { randomUUID } from 'node:crypto';
import { on } from 'node:events';
import grpc from '@grpc/grpc-js';
import { SILENCE_MS } from './broker.js';

const CONCURRENCY = 16; // handlers that run at once, and so the prefetch
const KEEPALIVE_MS = 2_000; // the member responds to each, so that silence means a failure
const SILENT = { code: grpc.status.DEADLINE_EXCEEDED, message: 'the member is silent' };

/** Call `handle(body, headers)` for each message. Once `signal` aborts, finish the running handlers and return. */
export async function consume(broker, queue, signal, handle) {
  const first = { queue, subscription: randomUUID() }; // the first request of each call
  const held = new Map(); // jobs by message id, from their delivery until their ack or nack is stored
  let owner; // the call that has their leases: it stays open until another one has resumed
  let requests = 0; // sent on that call, or 0 once it is left
  const isDone = () => signal.aborted && !held.size;

  /** Return the number of the request, or Infinity if there is no call to send it on. */
  function send(request, credit = 0) {
    if (!requests || owner.writableEnded) return Infinity;
    owner.write({ ...request, credit: signal.aborted ? 0 : credit });
    return ++requests;
  }

  async function run(id, body, headers) {
    const job = {};
    held.set(id, job);
    try {
      await handle(body, headers);
      job.result = { done: { ids: [id] } };
    } catch (error) {
      console.error(`message ${id} is nacked:`, error);
      job.result = { returned: { ids: [id] } };
    }
    job.request = send(job.result, 1);
  }

  /** Continue on a call that has taken over the leases, and repeat the acks and nacks that were not stored. */
  function adopt(call, session) {
    owner?.end();
    [owner, requests, first.resume] = [call, 1, { session: session.id, attempt: 0 }];
    const kept = new Map(session.kept && expand(session.kept));
    let credit = CONCURRENCY;
    for (const [id, job] of held) {
      if (!job.result) credit -= 1;
      else if (kept.has(id)) job.request = send(job.result);
      else held.delete(id);
    }
    send({}, credit);
  }

  function deliver({ answered, sizes, bodies, headers, headerNumbers, ...ranges }) {
    for (const [id, job] of held) if (job.request <= Number(answered)) held.delete(id);
    for (const [id, row] of signal.aborted ? [] : expand(ranges)) {
      run(id, bodies.subarray(0, sizes[row]), headers[headerNumbers[row] ?? 0]?.texts ?? {});
      bodies = bodies.subarray(sizes[row]);
    }
  }

  /** Open a call, and use it until it ends, fails or falls silent. */
  async function receive(member) {
    const call = member.Consume(broker.metadata({ 'syb-resumable': 'true' }));
    call.on('status', () => member.close()).on('error', () => {}); // the loop below gets the errors that matter
    if (first.resume) {
      first.resume.attempt = (first.resume.attempt % 32_767) + 1;
      first.resume.held = { ids: [...held.keys()] };
    }
    call.write(first);
    const silence = setTimeout(() => call.emit('error', SILENT), SILENCE_MS);
    const keepalives = setInterval(() => send({ keepalive: true }), KEEPALIVE_MS);
    try {
      for await (const [response] of on(call, 'data', { close: ['end'] })) {
        silence.refresh();
        if (response.session) adopt(call, response.session);
        deliver(response);
        if (isDone()) call.end(); // messages that were not started are requeued without a failed attempt
        if (response.ending && !isDone()) return;
      }
    } finally {
      requests = 0;
      clearTimeout(silence);
      clearInterval(keepalives);
      if (call !== owner) call.cancel();
    }
  }

  try {
    for (let turn = broker.turn; !isDone(); turn += 1) {
      await receive(broker.connect(turn)).catch((error) => broker.recover(error));
    }
  } finally {
    owner?.end();
  }
}

/** Return [id, row] for each message. A column is omitted if all its values are the default. */
function expand({ ids, counts }) {
  return ids.flatMap((id, row) =>
    Array.from({ length: counts[row] ?? 1 }, (_, n) => [`${BigInt(id) + BigInt(n)}`, row]),
  );
}
