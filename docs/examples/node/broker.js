import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

const definition = loadSync(['mq.proto', 'streams.proto'], {
  includeDirs: [fileURLToPath(new URL('../../../proto/sybline/v1', import.meta.url))],
  defaults: true,
});
const { MQ, sybline } = grpc.loadPackageDefinition(definition);

// UNKNOWN and the three after it are how gRPC reports a broken connection.
const { UNAVAILABLE, RESOURCE_EXHAUSTED, ABORTED, UNKNOWN, INTERNAL, CANCELLED, DEADLINE_EXCEEDED } = grpc.status;
const PASSING = [UNAVAILABLE, RESOURCE_EXHAUSTED, ABORTED, UNKNOWN, INTERNAL, CANCELLED, DEADLINE_EXCEEDED];

/** A session with the cluster, on any member. */
export class Broker {
  constructor(address, username, password) {
    this.credentials = { username, password };
    const options = {
      // Keepalive pings detect a dead machine. Members disconnect clients that ping more often than every 10 s.
      'grpc.keepalive_time_ms': 15_000,
      'grpc.keepalive_timeout_ms': 5_000,
    };
    this.calls = new MQ.MQEndpoints(address, grpc.credentials.createInsecure(), options);
    this.streams = new sybline.v1.Streams(address, grpc.credentials.createInsecure(), options);
    this.metadata = new grpc.Metadata(); // authenticates every call and stream
  }

  async login() {
    const headers = await this.call('Login', this.credentials);
    this.metadata = new grpc.Metadata();
    this.metadata.set('authorization', `Bearer ${headers.get('syb-token')[0]}`);
  }

  /** Make a call, and return its response headers. */
  call(method, request) {
    return new Promise((resolve, reject) => {
      let headers;
      const options = { deadline: Date.now() + 60_000 };
      this.calls[method](request, this.metadata, options, (error) => (error ? reject(error) : resolve(headers)))
        .on('metadata', (received) => { headers = received; });
    });
  }

  /** Prepare a retry after a stream has failed. Throws if the failure is not retryable. */
  async next(error) {
    let failure = error;
    if (error.code === grpc.status.UNAUTHENTICATED) { // the session has expired
      failure = await this.login().catch((refused) => refused);
      if (!failure) return;
    }
    if (!PASSING.includes(failure.code)) throw failure;
    console.error('once more in a second:', failure.message);
    await pause(1_000);
  }

  async close() {
    await this.call('LogOut', {});
    this.calls.close();
    this.streams.close();
  }
}
