const PREFETCH = 100; // maximum unacked messages; use 1 for slow handlers
const KEEPALIVE_MS = 5_000; // proxies close idle streams, such as during a slow handler

/** Pass messages to a handler until `signal` aborts. */
export async function consume(broker, queue, signal, handle) {
  while (!signal.aborted) {
    try {
      await receive(broker, queue, signal, handle);
    } catch (error) {
      if (signal.aborted) throw error; // the last acks may be lost and their messages redelivered
      await broker.next(error);
    }
  }
}

/** Consume from one stream. A normal return means that all acks are stored. */
async function receive(broker, queue, signal, handle) {
  const stream = broker.streams.consume(broker.metadata);
  let isBusy = false;
  const stop = () => isBusy || stream.end();
  signal.addEventListener('abort', stop);
  const keepalives = setInterval(() => stream.writable && stream.write({ keepalive: true }), KEEPALIVE_MS);
  try {
    stream.write({ queue, credit: PREFETCH });
    for await (const response of stream) {
      if (stream.writableEnded) continue; // unacked messages are requeued without a failed attempt
      isBusy = true;
      if (response.ids.length > 0) stream.write(await answer(response, signal, handle));
      isBusy = false;
      if (response.ending || signal.aborted) stream.end();
    }
  } finally {
    clearInterval(keepalives);
    signal.removeEventListener('abort', stop);
  }
}

/** Handle a response's messages, ack or nack them, and grant credit for as many more. */
async function answer({ ids, counts, sizes, bodies }, signal, handle) {
  const request = { credit: 0, done: { ids: [], counts: [] }, returned: { ids: [], counts: [] } };
  let at = 0;
  for (const [row, first] of ids.entries()) {
    const count = counts[row] ?? 1; // a column is omitted if all its values are the default
    for (let place = 0; place < count && !signal.aborted; place += 1) {
      const body = bodies.subarray(at, at + sizes[row]);
      at += body.length;
      try {
        await handle(body);
        add(request.done, first.add(place));
      } catch (error) {
        console.error('given back:', error);
        add(request.returned, first.add(place));
      }
      request.credit += 1;
    }
  }
  return request;
}

/** Append a message id, extending the last range if possible. */
function add({ ids, counts }, id) {
  const last = ids.length - 1;
  if (last >= 0 && ids[last].add(counts[last]).equals(id)) {
    counts[last] += 1;
  } else {
    ids.push(id);
    counts.push(1);
  }
}
