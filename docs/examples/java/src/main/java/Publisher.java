import com.google.protobuf.ByteString;
import io.grpc.Channel;
import io.grpc.Deadline;
import io.grpc.Status;
import io.grpc.StatusException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import sybline.v1.StreamsGrpc;
import sybline.v1.StreamsOuterClass.Destination;
import sybline.v1.StreamsOuterClass.Headers;
import sybline.v1.StreamsOuterClass.PublishRequest;
import sybline.v1.StreamsOuterClass.PublishResponse;

/** Publishes with confirms, and its retries are deduplicated. All threads of a program can share one. */
final class Publisher {
  private static final int FRAME_MESSAGES = 1_000; // members reject larger frames
  private static final int FRAME_BYTES = 4_000_000;
  private static final int BATCH_FRAMES = 32; // frames that are sent together
  private static final int BATCH_BYTES = 1_000_000;

  /** These apply to all messages of a call. */
  record Options(Map<String, String> headers, Duration delay, String uniqueKey) {
    static final Options NONE = new Options(Map.of(), Duration.ZERO, "");
  }

  private record Call(PublishRequest.Builder frame, CompletableFuture<Boolean> result) { }

  private final Broker broker;
  private final BlockingQueue<Call> waiting = new ArrayBlockingQueue<>(BATCH_FRAMES);
  // Only the sending thread uses the rest.
  private final TreeMap<Long, Call> batch = new TreeMap<>(); // sent and not confirmed, by sequence number
  private ByteString producer; // members deduplicate by this id and the sequence numbers
  private long last;

  Publisher(Broker broker) {
    this.broker = broker;
    rename();
    var sending = new Thread(this::sendAll);
    sending.setDaemon(true);
    sending.start();
  }

  /**
   * The result completes when the messages are fsynced on a majority of members: with true, or with false if their
   * unique key is taken. After an exception, some of them may be stored. This blocks while too many calls wait.
   */
  CompletableFuture<Boolean> publish(String key, List<ByteString> bodies, Options options) throws InterruptedException {
    var headers = Headers.newBuilder().putAllTexts(options.headers());
    if (!options.uniqueKey().isEmpty()) {
      headers.putTexts("x-deduplication-header", options.uniqueKey()).putTexts("x-unique-until", "ack");
    }
    var frame = PublishRequest.newBuilder().addDestinations(Destination.newBuilder().setRoutingKey(key))
        .addAllSizes(bodies.stream().map(ByteString::size).toList()).setBodies(ByteString.copyFrom(bodies))
        .addHeaders(headers);
    if (!options.delay().isZero()) {
      frame.addAllDelaysMs(Collections.nCopies(bodies.size(), options.delay().toMillis()));
    }
    if (bodies.isEmpty() || bodies.size() > FRAME_MESSAGES || frame.getBodies().size() > FRAME_BYTES) {
      throw new IllegalArgumentException(
          "a call takes 1 to " + FRAME_MESSAGES + " messages, of up to " + FRAME_BYTES + " bytes in all");
    }
    var call = new Call(frame, new CompletableFuture<>());
    waiting.put(call);
    return call.result().whenCompleteAsync((stored, error) -> { }); // callbacks must not block the sending thread
  }

  private void sendAll() {
    try {
      while (true) {
        int bytes = 0;
        do {
          bytes += add(waiting.take()).getBodies().size();
        } while (!waiting.isEmpty() && batch.size() < BATCH_FRAMES && bytes < BATCH_BYTES);
        try {
          broker.call(this::send);
        } catch (StatusException error) {
          batch.values().forEach(call -> call.result().completeExceptionally(error));
          batch.clear();
          rename(); // members accept no gap in the numbers
        }
      }
    } catch (InterruptedException ended) {
      // The program is ending.
    }
  }

  private PublishRequest.Builder add(Call call) {
    batch.put(last + 1, call);
    var frame = call.frame().setProducer(producer).setSequence(last + 1);
    last += frame.getSizesCount();
    return frame;
  }

  private void rename() {
    producer = ByteString.copyFromUtf8(UUID.randomUUID().toString());
    last = 0;
    var unconfirmed = List.copyOf(batch.values());
    batch.clear();
    unconfirmed.forEach(this::add);
  }

  /** Send the frames unchanged, so that members can deduplicate them, and remove the confirmed ones from the batch. */
  private Void send(Channel member, Deadline deadline) throws StatusException, InterruptedException {
    var stream = StreamsGrpc.newBlockingV2Stub(member).withDeadline(deadline).publish();
    try {
      for (var call : batch.values()) {
        stream.write(call.frame().build());
      }
      stream.halfClose();
      for (PublishResponse response; (response = stream.read()) != null;) {
        confirm(response);
      }
    } catch (StatusException error) {
      if (error.getStatus().getCode() == Status.Code.ABORTED) {
        rename(); // members forget a producer that was idle for a day
      }
      throw error;
    }
    if (!batch.isEmpty()) {
      throw Status.UNAVAILABLE.withDescription("the member has ended the call").asException();
    }
    return null;
  }

  private void confirm(PublishResponse response) {
    for (var each : response.getRefusalsList()) {
      resultOf(each.getSequence()).completeExceptionally(new IllegalStateException("not stored: " + each.getText()));
    }
    response.getDuplicatesList().forEach(each -> resultOf(each.getSequence()).complete(false));
    while (!batch.isEmpty() && batch.firstKey() <= response.getConfirmed()) {
      batch.pollFirstEntry().getValue().result().complete(true);
    }
  }

  private CompletableFuture<Boolean> resultOf(long sequence) {
    return batch.floorEntry(sequence).getValue().result();
  }
}
