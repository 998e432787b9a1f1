import static java.util.concurrent.TimeUnit.MILLISECONDS;

import MQ.MQEndpointsGrpc;
import MQ.Mq.Credentials;
import io.grpc.*;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import sybline.v1.AccountsGrpc;
import sybline.v1.AccountsOuterClass.RenewSessionRequest;
import sybline.v1.MessagingGrpc;
import sybline.v1.MessagingOuterClass.PublishMessageRequest;

/** A session with the cluster, which all threads of a program share. */
final class Broker {
  static final long SILENCE_MS = 5_000; // a member that is silent for this long is left
  private static final long RETRY_MS = 60_000; // how long a call is retried

  private final String[] addresses;
  private final List<Channel> members = new ArrayList<>();
  private final Credentials credentials;
  private volatile String token = "";
  volatile int turn;

  /** Log in, and keep the token valid. `addresses` has one or more `host:port`, separated by commas. */
  Broker(String addresses, String username, String password) throws StatusException, InterruptedException {
    this.addresses = addresses.split(",");
    for (int each = 0; each < this.addresses.length; each++) {
      members.add(connect(each));
    }
    turn = new Random().nextInt(members.size());
    credentials = Credentials.newBuilder().setUsername(username).setPassword(password).build();
    call(MQEndpointsGrpc.getLoginMethod(), credentials, Map.of());
    renew();
  }

  /** Open a connection. Consecutive turns lead to different addresses. */
  ManagedChannel connect(int turn) {
    return Grpc.newChannelBuilder(addresses[turn % addresses.length], InsecureChannelCredentials.create())
        .keepAliveTime(15_000, MILLISECONDS).maxInboundMessageSize(64 << 20).build();
  }

  private void renew() {
    long waitMs = SILENCE_MS;
    try {
      var request = RenewSessionRequest.getDefaultInstance();
      waitMs = call(AccountsGrpc.getRenewSessionMethod(), request, Map.of()).getTokenEndsInMs() / 3;
    } catch (StatusException | InterruptedException error) {
      System.err.println("not renewed: " + error);
    }
    CompletableFuture.delayedExecutor(waitMs, MILLISECONDS).execute(this::renew);
  }

  /** Return when a message is fsynced on a majority of members. Its retries are deduplicated. */
  void publish(PublishMessageRequest message) throws StatusException, InterruptedException {
    call(MessagingGrpc.getPublishMessageMethod(), message, Map.of("syb-idempotency-key", UUID.randomUUID().toString()));
  }

  /** Make a unary call on one member after the other, until it succeeds or the time is up. */
  <Q, R> R call(MethodDescriptor<Q, R> method, Q request, Map<String, String> headers)
      throws StatusException, InterruptedException {
    var isLogin = method == MQEndpointsGrpc.getLoginMethod();
    var end = Deadline.after(RETRY_MS, MILLISECONDS);
    for (int next = turn; ; turn = ++next) {
      var received = new AtomicReference<Metadata>();
      var member = ClientInterceptors.intercept(members.get(next % members.size()), sign(headers),
          MetadataUtils.newCaptureMetadataInterceptor(received, new AtomicReference<>()));
      try {
        var options = CallOptions.DEFAULT.withDeadlineAfter(SILENCE_MS, MILLISECONDS);
        var response = ClientCalls.blockingV2UnaryCall(member, method, options, request);
        if (isLogin) {
          token = received.get().get(key("syb-token"));
        }
        return response;
      } catch (StatusException error) {
        if (end.isExpired()) {
          throw error;
        }
        recover(error, isLogin);
      }
    }
  }

  ClientInterceptor sign(Map<String, String> headers) {
    var metadata = new Metadata();
    metadata.put(key("authorization"), "Bearer " + token);
    headers.forEach((name, value) -> metadata.put(key(name), value));
    return MetadataUtils.newAttachHeadersInterceptor(metadata);
  }

  private static Metadata.Key<String> key(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  /** Prepare a retry, or throw the error if it is not retryable. */
  void recover(StatusException error, boolean isLogin) throws StatusException, InterruptedException {
    var isExpired = error.getStatus().getCode() == Status.Code.UNAUTHENTICATED && !isLogin;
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
      call(MQEndpointsGrpc.getLoginMethod(), credentials, Map.of());
    }
  }
}
