import { randomInt, randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

export const SILENCE_MS = 5_000; // a member that is silent for this long is left
const RETRY_MS = 60_000; // how long a call is retried
// The last four are how gRPC reports a broken connection.
const RETRYABLE = /^(UNAVAILABLE|RESOURCE_EXHAUSTED|ABORTED|UNKNOWN|INTERNAL|CANCELLED|DEADLINE_EXCEEDED)$/;

const api = loadSync(['sybline/v1/mq.proto', 'sybline/v1/accounts.proto', 'sybline/v1/messaging.proto'], {
  includeDirs: [fileURLToPath(new URL('../../../proto', import.meta.url))],
  defaults: true,
  longs: String, // message ids may exceed what a Number holds
});
const services = ['MQ.MQEndpoints', 'sybline.v1.Accounts', 'sybline.v1.Messaging', 'sybline.v1.Streams'];
const Member = grpc.makeClientConstructor(Object.assign({}, ...services.map((name) => api[name])));

/** A session with the cluster, which all callers of a program share. */
export class Broker {
  /** `addresses` has one or more `host:port`, separated by commas. */
  constructor(addresses, username, password) {
    this.addresses = addresses.split(',');
    this.credentials = { username, password };
    this.members = this.addresses.map((_, turn) => this.connect(turn));
    this.turn = randomInt(this.members.length);
  }

  /** Open a connection. Consecutive turns lead to different addresses. */
  connect(turn) {
    return new Member(this.addresses[turn % this.addresses.length], grpc.credentials.createInsecure(), {
      'grpc.keepalive_time_ms': 15_000,
      'grpc.max_receive_message_length': 64 << 20,
      'grpc.use_local_subchannel_pool': 1,
    });
  }

  /** Log in, and keep the token valid. */
  async login() {
    await this.call('Login', this.credentials);
    this.#renew();
  }

  async #renew() {
    const renewed = await this.call('RenewSession', {}).catch((error) => console.error('not renewed:', error.message));
    setTimeout(() => this.#renew(), renewed ? renewed.tokenEndsInMs / 3 : SILENCE_MS).unref();
  }

  /** Resolve when a message is fsynced on a majority of members. Its retries are deduplicated. */
  publish(message) {
    return this.call('PublishMessage', message, { 'syb-idempotency-key': randomUUID() });
  }

  /** Make a unary call on one member after the other, until it succeeds or the time is up. */
  async call(method, request, headers) {
    for (let turn = this.turn, end = Date.now() + RETRY_MS; ; this.turn = ++turn) {
      try {
        return await new Promise((resolve, reject) => {
          const member = this.members[turn % this.members.length];
          const done = (error, response) => (error ? reject(error) : resolve(response));
          const call = member[method](request, this.metadata(headers), { deadline: Date.now() + SILENCE_MS }, done);
          if (method === 'Login') call.on('metadata', (received) => ([this.token] = received.get('syb-token')));
        });
      } catch (error) {
        if (Date.now() > end) throw error;
        await this.recover(error, method);
      }
    }
  }

  metadata(headers) {
    return grpc.Metadata.fromHttp2Headers({ authorization: `Bearer ${this.token}`, ...headers });
  }

  /** Prepare the retry of a method, or throw its error if that is not retryable. */
  async recover(error, method) {
    const isExpired = error.code === grpc.status.UNAUTHENTICATED && method !== 'Login';
    if (!isExpired && !RETRYABLE.test(grpc.status[error.code])) throw error;
    console.error('retrying after', error.message);
    await pause(500);
    if (isExpired) await this.call('Login', this.credentials);
  }
}
