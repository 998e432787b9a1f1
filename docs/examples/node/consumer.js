const PREFETCH = 100; // unacked messages; 1 if each takes long, because the others have to wait for it
const KEEPALIVE_MS = 5_000; // proxies close a stream that is silent, as it is while a handler works

/** Hand messages to a function until `signal` aborts. */
export async function consume(broker, queue, signal, handle) {
  while (!signal.aborted) {
    try {
      await receive(broker, queue, signal, handle);
    } catch (error) {
      if (signal.aborted) throw error; // the last answers may be lost: their messages come again
      await broker.next(error);
    }
  }
}

/** Consume by one stream. It ends well when all answers are stored. */
async function receive(broker, queue, signal, handle) {
  const stream = broker.streams.consume(broker.metadata);
  let isBusy = false;
  const stop = () => isBusy || stream.end();
  signal.addEventListener('abort', stop);
  const keepalives = setInterval(() => stream.writable && stream.write({ keepalive: true }), KEEPALIVE_MS);
  try {
    stream.write({ queue, credit: PREFETCH });
    for await (const response of stream) {
      if (stream.writableEnded) continue; // members give other consumers what has no answer, and not as failed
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

/** Handle the messages of a response, and ask for as many further ones. */
async function answer({ ids, counts, sizes, bodies }, signal, handle) {
  const request = { credit: 0, done: { ids: [], counts: [] }, returned: { ids: [], counts: [] } };
  let at = 0;
  for (const [row, first] of ids.entries()) {
    const count = counts[row] ?? 1; // a column is left out if all its values are the usual one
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

/** Append a message, to the last range if it is the next one there. */
function add({ ids, counts }, id) {
  const last = ids.length - 1;
  if (last >= 0 && ids[last].add(counts[last]).equals(id)) {
    counts[last] += 1;
  } else {
    ids.push(id);
    counts.push(1);
  }
}
