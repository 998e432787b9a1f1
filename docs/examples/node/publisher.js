import { randomBytes } from 'node:crypto';
import grpc from '@grpc/grpc-js';

const FRAME_MESSAGES = 1_000; // members reject larger frames
const FRAME_BYTES = 4_000_000;
const BATCH_FRAMES = 32; // frames that are sent together
const BATCH_BYTES = 1_000_000;

/** Publishes with confirms, and its retries are deduplicated. All callers of a program can share one. */
export class Publisher {
  #waiting = []; // calls that the sending loop has not taken yet
  #isSending = false;
  #producer = randomBytes(16); // members deduplicate by this id and the sequence numbers
  #last = 0;

  constructor(broker) {
    this.broker = broker;
  }

  /**
   * Resolve when the messages are fsynced on a majority of members: to true, or to false if their unique key is taken.
   * After an error, some of them may be stored.
   */
  async publish(key, bodies, { headers = {}, delayMs = 0, uniqueKey } = {}) {
    const unique = uniqueKey && { 'x-deduplication-header': uniqueKey, 'x-unique-until': 'ack' };
    const frame = {
      destinations: [{ routingKey: key }],
      sizes: bodies.map((body) => body.length),
      bodies: Buffer.concat(bodies),
      headers: [{ texts: { ...headers, ...unique } }],
      delaysMs: delayMs ? bodies.map(() => delayMs) : [],
    };
    if (!bodies.length || bodies.length > FRAME_MESSAGES || frame.bodies.length > FRAME_BYTES) {
      throw new RangeError(`a call takes 1 to ${FRAME_MESSAGES} messages, of up to ${FRAME_BYTES} bytes in all`);
    }
    return new Promise((resolve, reject) => {
      this.#waiting.push({ frame, resolve, reject });
      if (!this.#isSending) this.#sendAll();
    });
  }

  async #sendAll() {
    this.#isSending = true;
    while (this.#waiting.length) {
      const batch = [];
      for (let bytes = 0; this.#waiting.length && batch.length < BATCH_FRAMES && bytes < BATCH_BYTES;) {
        bytes += this.#waiting[0].frame.bodies.length;
        batch.push(this.#waiting.shift());
      }
      this.#number(batch);
      await this.broker.retry((member, options) => this.#send(member, options, batch)).catch((error) => {
        for (const call of batch) call.reject(error);
        this.#rename([]); // members accept no gap in the numbers
      });
    }
    this.#isSending = false;
  }

  #number(batch) {
    for (const { frame } of batch) {
      Object.assign(frame, { producer: this.#producer, sequence: this.#last + 1 });
      this.#last += frame.sizes.length;
    }
  }

  #rename(batch) {
    this.#producer = randomBytes(16);
    this.#last = 0;
    this.#number(batch);
  }

  /** Send the frames unchanged, so that members can deduplicate them, and remove the confirmed ones from `batch`. */
  async #send(member, options, batch) {
    const stream = member.streams.publish(this.broker.metadata, options);
    const callOf = (sequence) => batch.findLast(({ frame }) => frame.sequence <= Number(sequence));
    for (const { frame } of batch) stream.write(frame);
    stream.end();
    try {
      for await (const { confirmed, refusals, duplicates } of stream) {
        for (const { sequence, text } of refusals) callOf(sequence).reject(new Error(`not stored: ${text}`));
        for (const { sequence } of duplicates) callOf(sequence).resolve(false);
        while (batch.length && batch[0].frame.sequence <= Number(confirmed)) batch.shift().resolve(true);
      }
    } catch (error) {
      if (error.code === grpc.status.ABORTED) this.#rename(batch); // members forget a producer that was idle for a day
      throw error;
    }
    if (batch.length) throw Object.assign(new Error('the member has ended the call'), { code: grpc.status.UNAVAILABLE });
  }
}
