import com.google.protobuf.ByteString;
import io.grpc.Status;
import io.grpc.StatusException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.UUID;
import sybline.v1.StreamsOuterClass.PublishRefusal;
import sybline.v1.StreamsOuterClass.PublishRequest;

/** Publishes with confirms, and its retries are deduplicated. Keep one for the program's lifetime. */
final class Publisher {
  private static final int FRAME_BYTES = 256 * 1024; // of bodies; members reject frames above 4 MiB
  private static final int FRAME_MESSAGES = 2_000;
  private static final int FRAMES_AHEAD = 8; // maximum unconfirmed frames in flight

  private final Broker broker;
  private final Deque<PublishRequest.Builder> waiting = new ArrayDeque<>(); // unconfirmed frames
  private final List<PublishRefusal> refusals = new ArrayList<>();
  private ByteString name; // producer id, for deduplication
  private long last; // last sequence number

  Publisher(Broker broker) {
    this.broker = broker;
    rename();
  }

  /** Switch to a new producer id, and renumber the unconfirmed messages from 1. */
  private void rename() {
    name = ByteString.copyFromUtf8(UUID.randomUUID().toString());
    last = 0;
    for (var frame : waiting) {
      frame.setProducer(name).setSequence(last + 1);
      last += frame.getSizesCount();
    }
  }

  /**
   * Return when all messages are stored: fsynced on a majority of members. After an exception it is unknown which of them
   * are, and this publisher must not be used again.
   */
  void publish(String key, Iterable<ByteString> bodies) throws StatusException, InterruptedException {
    PublishRequest.Builder frame = null;
    for (var body : bodies) {
      if (frame == null || frame.getSizesCount() == FRAME_MESSAGES
          || frame.getBodies().size() + body.size() > FRAME_BYTES) {
        frame = PublishRequest.newBuilder().setProducer(name).setSequence(last + 1).addRoutingKeys(key);
        waiting.add(frame);
      }
      frame.addSizes(body.size()).setBodies(frame.getBodies().concat(body));
      last++;
    }
    while (!waiting.isEmpty()) {
      try {
        send();
      } catch (StatusException error) {
        if (error.getStatus().getCode() == Status.Code.ABORTED) {
          rename(); // members forget a producer that was idle for a day
        }
        broker.next(error);
      }
    }
    if (!refusals.isEmpty()) {
      var text = "not stored: " + refusals;
      refusals.clear();
      throw new IllegalStateException(text);
    }
  }

  /** Open a stream and send every unconfirmed frame, unchanged, so that members can deduplicate it. */
  private void send() throws StatusException, InterruptedException {
    var stream = broker.streams().publish();
    var unsent = new ArrayDeque<>(waiting);
    while (!waiting.isEmpty()) {
      if (!unsent.isEmpty() && waiting.size() - unsent.size() < FRAMES_AHEAD) {
        stream.write(unsent.remove().build());
        continue;
      }
      var response = stream.read();
      if (response == null) {
        return; // the member ended the stream, because it is shutting down or the connection is old
      }
      refusals.addAll(response.getRefusalsList()); // the other messages of their frame are stored
      while (!waiting.isEmpty() && waiting.element().getSequence() <= response.getConfirmed()) {
        waiting.remove();
      }
    }
    stream.halfClose();
  }
}
