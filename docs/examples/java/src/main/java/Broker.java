import static java.util.concurrent.TimeUnit.MILLISECONDS;

import MQ.MQEndpointsGrpc;
import MQ.Mq.Credentials;
import MQ.Mq.LogOutRequest;
import io.grpc.Channel;
import io.grpc.ClientInterceptors;
import io.grpc.Deadline;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.stub.MetadataUtils;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import sybline.v1.AccountsGrpc;
import sybline.v1.AccountsOuterClass.RenewSessionRequest;

/** A session with the cluster, which is valid on every member. */
final class Broker implements AutoCloseable {
  static final long SILENCE_MS = 5_000; // a member that is silent for this long is left
  private static final long RETRY_MS = 60_000; // how long a call is retried

  /** Makes one call. The channel adds the token. */
  interface Attempt<T> {
    T run(Channel member, Deadline deadline) throws StatusException, InterruptedException;
  }

  private final String[] addresses;
  private final int first;
  private final Credentials credentials;
  private final Thread renewals = new Thread(this::renew);
  private volatile ManagedChannel member;
  private volatile String token = "";
  private volatile boolean isClosed;
  private int turn;

  /** Log in, and keep the token valid until `close`. `addresses` has one or more `host:port`, separated by commas. */
  Broker(String addresses, String username, String password) throws StatusException, InterruptedException {
    this.addresses = addresses.split(",");
    first = new Random().nextInt(this.addresses.length);
    credentials = Credentials.newBuilder().setUsername(username).setPassword(password).build();
    member = connect(0);
    authenticate();
    renewals.setDaemon(true);
    renewals.start();
  }

  /** Open a new connection. Consecutive turns lead to different addresses. */
  ManagedChannel connect(int turn) {
    return Grpc.newChannelBuilder(addresses[(first + turn) % addresses.length], InsecureChannelCredentials.create())
        .maxInboundMessageSize(64 << 20).build();
  }

  /** Return a channel that authenticates its calls with this session. */
  Channel signed(Channel channel) {
    return withHeader(channel, "authorization", "Bearer " + token);
  }

  static Channel withHeader(Channel channel, String name, String value) {
    var headers = new Metadata();
    headers.put(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER), value);
    return ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers));
  }

  private void authenticate() throws StatusException, InterruptedException {
    var headers = new AtomicReference<Metadata>();
    retry(false, (channel, deadline) -> MQEndpointsGrpc.newBlockingV2Stub(channel).withDeadline(deadline)
        .withInterceptors(MetadataUtils.newCaptureMetadataInterceptor(headers, new AtomicReference<>()))
        .login(credentials));
    token = headers.get().get(Metadata.Key.of("syb-token", Metadata.ASCII_STRING_MARSHALLER));
  }

  private void renew() {
    try {
      for (long waitMs = 0; ; Thread.sleep(waitMs)) {
        try {
          waitMs = call((channel, deadline) -> AccountsGrpc.newBlockingV2Stub(channel).withDeadline(deadline)
              .renewSession(RenewSessionRequest.getDefaultInstance())).getTokenEndsInMs() / 3;
        } catch (StatusException error) {
          System.err.println("renewal failed: " + error.getMessage());
          waitMs = SILENCE_MS;
        }
      }
    } catch (InterruptedException closed) {
      // The session has ended.
    }
  }

  /** Run an attempt on one member after the other, until it succeeds or the time is up. */
  <T> T call(Attempt<T> attempt) throws StatusException, InterruptedException {
    return retry(true, attempt);
  }

  private <T> T retry(boolean mayLogIn, Attempt<T> attempt) throws StatusException, InterruptedException {
    for (var end = Deadline.after(RETRY_MS, MILLISECONDS); ; ) {
      var used = member;
      try {
        return attempt.run(signed(used), Deadline.after(SILENCE_MS, MILLISECONDS));
      } catch (StatusException error) {
        if (end.isExpired() || isClosed) {
          throw error;
        }
        leave(used);
        recover(error, mayLogIn);
      }
    }
  }

  private synchronized void leave(ManagedChannel used) {
    if (used == member) { // otherwise another caller has moved on already
      member = connect(++turn);
      used.shutdown();
    }
  }

  /** Prepare the next attempt after an error. Throws if that is not retryable. */
  void recover(StatusException error, boolean mayLogIn) throws StatusException, InterruptedException {
    var isExpired = error.getStatus().getCode() == Status.Code.UNAUTHENTICATED && mayLogIn;
    var isRetryable = switch (error.getStatus().getCode()) {
      case UNAVAILABLE, RESOURCE_EXHAUSTED, ABORTED -> true;
      case UNKNOWN, INTERNAL, CANCELLED, DEADLINE_EXCEEDED -> true; // how gRPC reports a broken connection
      default -> isExpired;
    };
    if (!isRetryable) {
      throw error;
    }
    System.err.println("retrying after " + error.getMessage());
    Thread.sleep(500);
    if (isExpired) {
      authenticate();
    }
  }

  @Override
  public void close() throws InterruptedException {
    isClosed = true;
    renewals.interrupt();
    try {
      call((channel, deadline) -> MQEndpointsGrpc.newBlockingV2Stub(channel).withDeadline(deadline)
          .logOut(LogOutRequest.getDefaultInstance()));
    } catch (StatusException error) {
      System.err.println("the session expires by itself: " + error.getMessage());
    } finally {
      member.shutdownNow();
    }
  }
}
