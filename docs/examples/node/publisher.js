import { randomBytes } from 'node:crypto';
import grpc from '@grpc/grpc-js';

const FRAME_BYTES = 256 * 1024; // of bodies; members reject frames above 4 MiB
const FRAME_MESSAGES = 2_000;
const FRAMES_AHEAD = 8; // maximum unconfirmed frames in flight

/** Publishes with confirms, and its retries are deduplicated. Keep one for the program's lifetime. */
export class Publisher {
  constructor(broker) {
    this.broker = broker;
    this.waiting = []; // unconfirmed frames
    this.refusals = [];
    this.rename();
  }

  /** Switch to a new producer id, and renumber the unconfirmed messages from 1. */
  rename() {
    this.name = randomBytes(16); // producer id, for deduplication
    this.last = 0; // last sequence number
    for (const frame of this.waiting) {
      frame.producer = this.name;
      frame.sequence = this.last + 1;
      this.last += frame.sizes.length;
    }
  }

  /**
   * Return when all messages are stored: fsynced on a majority of members. After an error it is unknown which of them
   * are, and this publisher must not be used again.
   */
  async publish(key, bodies) {
    let frame;
    let bytes = 0;
    for (const body of bodies) {
      if (!frame || frame.sizes.length === FRAME_MESSAGES || bytes + body.length > FRAME_BYTES) {
        frame = { producer: this.name, sequence: this.last + 1, routingKeys: [key], sizes: [], bodies: [] };
        this.waiting.push(frame);
        bytes = 0;
      }
      frame.sizes.push(body.length);
      frame.bodies.push(body);
      bytes += body.length;
      this.last += 1;
    }
    while (this.waiting.length) {
      try {
        await this.send();
      } catch (error) {
        if (error.code === grpc.status.ABORTED) this.rename(); // members forget a producer that was idle for a day
        await this.broker.next(error);
      }
    }
    const refusals = this.refusals.splice(0);
    if (refusals.length) throw new Error(refusals.join('; '));
  }

  /** Open a stream and send every unconfirmed frame, unchanged, so that members can deduplicate it. */
  async send() {
    const stream = this.broker.streams.publish(this.broker.metadata);
    let sent = 0;
    const fill = () => {
      for (; sent < Math.min(this.waiting.length, FRAMES_AHEAD); sent += 1) {
        const frame = this.waiting[sent];
        stream.write({ ...frame, bodies: Buffer.concat(frame.bodies) });
      }
    };
    fill();
    for await (const { confirmed, refusals } of stream) {
      for (const { count, text } of refusals) { // the other messages of the frame are stored
        this.refusals.push(`${count} messages are not stored: ${text}`);
      }
      while (sent && this.waiting[0].sequence <= confirmed.toNumber()) {
        this.waiting.shift();
        sent -= 1;
      }
      if (this.waiting.length) fill();
      else stream.end();
    }
  }
}
