import static java.util.concurrent.TimeUnit.SECONDS;

import MQ.MQEndpointsGrpc;
import MQ.Mq.Credentials;
import MQ.Mq.LogOutRequest;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.stub.MetadataUtils;
import java.util.concurrent.atomic.AtomicReference;
import sybline.v1.StreamsGrpc;

/** A session with the cluster, on any member. */
final class Broker implements AutoCloseable {
  private static final Metadata.Key<String> TOKEN = Metadata.Key.of("syb-token", Metadata.ASCII_STRING_MARSHALLER);
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  private final ManagedChannel channel;
  private final Credentials credentials;
  private final Metadata session = new Metadata(); // authenticates every call and stream

  Broker(String address, String username, String password) throws StatusException {
    channel = Grpc.newChannelBuilder(address, InsecureChannelCredentials.create())
        // Keepalive pings detect a dead machine. Members disconnect clients that ping more often than every 10 s.
        .keepAliveTime(15, SECONDS).keepAliveTimeout(5, SECONDS)
        .build();
    credentials = Credentials.newBuilder().setUsername(username).setPassword(password).build();
    login();
  }

  private void login() throws StatusException {
    var headers = new AtomicReference<Metadata>();
    MQEndpointsGrpc.newBlockingV2Stub(channel).withWaitForReady().withDeadlineAfter(60, SECONDS)
        .withInterceptors(MetadataUtils.newCaptureMetadataInterceptor(headers, new AtomicReference<>()))
        .login(credentials);
    session.discardAll(AUTHORIZATION);
    session.put(AUTHORIZATION, "Bearer " + headers.get().get(TOKEN));
  }

  MQEndpointsGrpc.MQEndpointsBlockingV2Stub calls() {
    return MQEndpointsGrpc.newBlockingV2Stub(channel).withDeadlineAfter(60, SECONDS)
        .withInterceptors(MetadataUtils.newAttachHeadersInterceptor(session));
  }

  StreamsGrpc.StreamsBlockingV2Stub streams() {
    return StreamsGrpc.newBlockingV2Stub(channel)
        .withInterceptors(MetadataUtils.newAttachHeadersInterceptor(session));
  }

  /** Prepare a retry after a stream has failed. Throws if the failure is not retryable. */
  void next(StatusException error) throws StatusException, InterruptedException {
    var status = error.getStatus();
    if (status.getCode() == Status.Code.UNAUTHENTICATED) { // the session has expired
      try {
        login();
        return;
      } catch (StatusException refused) {
        status = refused.getStatus();
      }
    }
    switch (status.getCode()) {
      case UNAVAILABLE, RESOURCE_EXHAUSTED, ABORTED -> { }
      case UNKNOWN, INTERNAL, CANCELLED, DEADLINE_EXCEEDED -> { } // how gRPC reports a broken connection
      default -> throw status.asException();
    }
    System.err.println("once more in a second: " + status);
    Thread.sleep(1_000);
  }

  @Override
  public void close() throws StatusException {
    try {
      calls().logOut(LogOutRequest.getDefaultInstance());
    } finally {
      channel.shutdownNow();
    }
  }
}
