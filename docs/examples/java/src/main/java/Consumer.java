import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import io.grpc.StatusException;
import io.grpc.stub.BlockingClientCall;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import sybline.v1.StreamsOuterClass.ConsumeRequest;
import sybline.v1.StreamsOuterClass.ConsumeResponse;
import sybline.v1.StreamsOuterClass.MessageRanges;

/** Passes the messages of a queue to a handler. */
final class Consumer {
  private static final int PREFETCH = 100; // maximum unacked messages; use 1 for slow handlers
  private static final int KEEPALIVE_S = 5; // proxies close idle streams, such as during a slow handler

  private Consumer() { }

  /** Handles one message. */
  interface Handler {
    void handle(ByteString body) throws Exception;
  }

  static void consume(Broker broker, String queue, AtomicBoolean isStopping, Handler handler)
      throws StatusException, InterruptedException {
    while (!isStopping.get()) {
      try {
        receive(broker, queue, isStopping, handler);
      } catch (StatusException error) {
        if (isStopping.get()) {
          throw error; // the last acks may be lost and their messages redelivered
        }
        broker.next(error);
      }
    }
  }

  /** Consume from one stream. A normal return means that all acks are stored. */
  private static void receive(Broker broker, String queue, AtomicBoolean isStopping, Handler handler)
      throws StatusException, InterruptedException {
    var stream = broker.streams().consume();
    stream.write(ConsumeRequest.newBuilder().setQueue(queue).setCredit(PREFETCH).build());
    var keepalives = new Thread(() -> sendKeepalives(stream));
    keepalives.start();
    try {
      for (var isEnding = false; !isEnding && !isStopping.get();) {
        ConsumeResponse response;
        try {
          response = stream.read(1, SECONDS);
        } catch (TimeoutException nothing) {
          continue;
        }
        if (response == null) {
          return;
        }
        if (response.getIdsCount() > 0) {
          write(stream, answer(response, isStopping, handler));
        }
        isEnding = response.getEnding(); // the member is draining this stream
      }
    } finally {
      keepalives.interrupt();
      keepalives.join();
    }
    stream.halfClose();
    while (stream.read() != null) { } // unacked messages are requeued without a failed attempt
  }

  private static void sendKeepalives(BlockingClientCall<ConsumeRequest, ConsumeResponse> stream) {
    try {
      while (true) {
        SECONDS.sleep(KEEPALIVE_S);
        write(stream, ConsumeRequest.newBuilder().setKeepalive(true).build());
      }
    } catch (InterruptedException | StatusException ended) {
      // The stream has ended. If it failed, `read` throws the reason.
    }
  }

  private static void write(BlockingClientCall<ConsumeRequest, ConsumeResponse> stream, ConsumeRequest request)
      throws StatusException, InterruptedException {
    synchronized (stream) { // writes must not run concurrently
      stream.write(request);
    }
  }

  /** Handle a response's messages, ack or nack them, and grant credit for as many more. */
  private static ConsumeRequest answer(ConsumeResponse response, AtomicBoolean isStopping, Handler handler) {
    var done = MessageRanges.newBuilder();
    var returned = MessageRanges.newBuilder();
    int messages = 0;
    int at = 0;
    for (int row = 0; row < response.getIdsCount(); row++) {
      int count = response.getCountsCount() == 0 ? 1 : response.getCounts(row); // omitted if all are 1
      for (int place = 0; place < count && !isStopping.get(); place++) {
        var body = response.getBodies().substring(at, at + response.getSizes(row));
        at += body.size();
        messages++;
        try {
          handler.handle(body);
          add(done, response.getIds(row) + place);
        } catch (Exception error) {
          System.err.println("given back: " + error);
          add(returned, response.getIds(row) + place);
        }
      }
    }
    return ConsumeRequest.newBuilder().setCredit(messages).setDone(done).setReturned(returned).build();
  }

  /** Append a message id, extending the last range if possible. */
  private static void add(MessageRanges.Builder ranges, long id) {
    int last = ranges.getIdsCount() - 1;
    if (last >= 0 && ranges.getIds(last) + ranges.getCounts(last) == id) {
      ranges.setCounts(last, ranges.getCounts(last) + 1);
    } else {
      ranges.addIds(id).addCounts(1);
    }
  }
}
