import { randomInt } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

export const SILENCE_MS = 5_000; // a member that is silent for this long is left
const RETRY_MS = 60_000; // how long a call is retried

const { MQ, sybline } = grpc.loadPackageDefinition(loadSync(['mq.proto', 'accounts.proto', 'streams.proto'], {
  includeDirs: [fileURLToPath(new URL('../../../proto/sybline/v1', import.meta.url))],
  defaults: true,
  longs: String, // message ids may exceed what a Number holds
}));

// UNKNOWN and the three after it are how gRPC reports a broken connection.
const RETRYABLE = ['UNAVAILABLE', 'RESOURCE_EXHAUSTED', 'ABORTED', 'UNKNOWN', 'INTERNAL', 'CANCELLED', 'DEADLINE_EXCEEDED'];

/** A session with the cluster, which is valid on every member. */
export class Broker {
  #closing = new AbortController();
  #turn = 0;

  /** `addresses` has one or more `host:port`, separated by commas. */
  constructor(addresses, username, password) {
    this.addresses = addresses.split(',');
    this.first = randomInt(this.addresses.length);
    this.credentials = { username, password };
    this.metadata = new grpc.Metadata(); // authenticates every call
    this.member = this.connect(0);
  }

  /** Open a new connection. Consecutive turns lead to different addresses. */
  connect(turn) {
    // Do not add gRPC's keepalive: grpc-js would drop a connection, with its calls, when a member asks it to reconnect.
    const options = { 'grpc.use_local_subchannel_pool': 1, 'grpc.max_receive_message_length': 64 << 20 };
    const address = this.addresses[(this.first + turn) % this.addresses.length];
    const credentials = grpc.credentials.createInsecure();
    const streams = new sybline.v1.Streams(address, credentials, options);
    const shared = { channelOverride: streams.getChannel() };
    const calls = new MQ.MQEndpoints(address, credentials, shared);
    return { streams, calls, accounts: new sybline.v1.Accounts(address, credentials, shared) };
  }

  /** Log in, and keep the token valid until `close`. */
  async login() {
    await this.#authenticate();
    this.#renew().catch((error) => this.#closing.signal.aborted || console.error('renewal failed:', error.message));
  }

  async #authenticate() {
    const { headers } = await this.call('Login', this.credentials);
    this.metadata.set('authorization', `Bearer ${headers.get('syb-token')[0]}`);
  }

  async #renew() {
    for (;;) {
      const { response } = await this.call('RenewSession', {}, Infinity);
      await pause(response.tokenEndsInMs / 3, null, { signal: this.#closing.signal });
    }
  }

  /** Make a unary call, with retries. */
  call(method, request, withinMs = RETRY_MS) {
    const attempt = ({ calls, accounts }, options) => new Promise((resolve, reject) => {
      let headers;
      const done = (error, response) => (error ? reject(error) : resolve({ response, headers }));
      (method in calls ? calls : accounts)[method](request, this.metadata, options, done)
        .on('metadata', (received) => { headers = received; });
    });
    return this.retry(attempt, withinMs, method !== 'Login');
  }

  /** Run `attempt` on one member after the other, until it succeeds or the time is up. */
  async retry(attempt, withinMs = RETRY_MS, mayLogIn = true) {
    for (const end = Date.now() + withinMs; ;) {
      const { member } = this;
      try {
        return await attempt(member, { deadline: Date.now() + SILENCE_MS });
      } catch (error) {
        if (Date.now() > end || this.#closing.signal.aborted) throw error;
        if (member === this.member) { // otherwise another caller has moved on already
          this.#turn += 1;
          this.member = this.connect(this.#turn);
          member.streams.close();
        }
        await this.recover(error, mayLogIn);
      }
    }
  }

  /** Prepare the next attempt after an error. Throws if that is not retryable. */
  async recover(error, mayLogIn = true) {
    const isExpired = error.code === grpc.status.UNAUTHENTICATED && mayLogIn;
    if (!isExpired && !RETRYABLE.includes(grpc.status[error.code])) throw error;
    console.error('retrying after', error.message);
    await pause(500);
    if (isExpired) await this.#authenticate();
  }

  async close() {
    this.#closing.abort();
    await this.call('LogOut', {}).catch((error) => console.error('the session expires by itself:', error.message));
    this.member.streams.close();
  }
}
