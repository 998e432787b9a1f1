import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.ByteString;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.stub.BlockingClientCall;
import java.util.*;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import sybline.v1.StreamsGrpc;
import sybline.v1.StreamsOuterClass.*;

/** Passes the messages of a queue to a handler. */
final class Consumer {
  private static final int CONCURRENCY = 16; // handlers that run at once, and so the prefetch
  private static final long KEEPALIVE_MS = 2_000; // the member responds to each, so that silence means a failure

  /** Handles one message. If it throws, the message is nacked. */
  interface Handler {
    void handle(ByteString body, Map<String, String> headers) throws Exception;
  }

  private static final class Job {
    ConsumeRequest.Builder result; // its ack or nack, or null while it runs
    long request = Long.MAX_VALUE; // the number of the request that has the result
  }

  private final Broker broker;
  private final BooleanSupplier isStopping;
  private final Handler handler;
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final ConsumeRequest.Builder first; // the first request of each call
  // The handlers' threads share the rest, under this object's lock.
  private final Map<Long, Job> held = new HashMap<>(); // by message id, until their ack or nack is stored
  private BlockingClientCall<ConsumeRequest, ?> owner; // it has their leases, and is open until another call resumes
  private long requests; // sent on that call, or 0 once it is left

  Consumer(Broker broker, String queue, BooleanSupplier isStopping, Handler handler) {
    this.broker = broker;
    this.isStopping = isStopping;
    this.handler = handler;
    first = ConsumeRequest.newBuilder().setQueue(queue).setSubscription(UUID.randomUUID().toString());
  }

  /** Consume until `isStopping`, then finish the running handlers and return. */
  void run() throws StatusException, InterruptedException {
    try {
      for (int turn = broker.turn; !isDone(); turn++) {
        try {
          receive(broker.connect(turn));
        } catch (StatusException error) {
          broker.recover(error, false);
        }
      }
    } finally {
      setOwner(null);
      threads.shutdown();
    }
  }

  private synchronized boolean isDone() {
    return isStopping.getAsBoolean() && held.isEmpty();
  }

  /** Open a call, and use it until it ends, fails or falls silent. */
  private void receive(ManagedChannel member) throws StatusException, InterruptedException {
    var call = StreamsGrpc.newBlockingV2Stub(member).withInterceptors(broker.sign(Map.of("syb-resumable", "true")))
        .consume();
    try {
      call.write(buildFirstRequest(), Broker.SILENCE_MS, MILLISECONDS);
      for (ConsumeResponse response; (response = read(call)) != null; ) {
        if (response.hasSession()) {
          adopt(call, response.getSession());
        }
        deliver(response);
        if (response.getEnding() && !isDone()) {
          return;
        }
      }
    } catch (TimeoutException silent) {
      throw Status.DEADLINE_EXCEEDED.withDescription("the member is silent").asException();
    } finally {
      synchronized (this) {
        requests = 0;
      }
      if (call != owner) {
        call.cancel("it has not resumed", null);
      }
      member.shutdown(); // once the call has ended
    }
  }

  private synchronized ConsumeRequest buildFirstRequest() {
    if (first.hasResume()) {
      first.getResumeBuilder().setAttempt(first.getResume().getAttempt() % 32_767 + 1)
          .setHeld(MessageRanges.newBuilder().addAllIds(held.keySet()));
    }
    return first.build();
  }

  private ConsumeResponse read(BlockingClientCall<?, ConsumeResponse> call)
      throws StatusException, InterruptedException, TimeoutException {
    try {
      return call.read(KEEPALIVE_MS, MILLISECONDS);
    } catch (TimeoutException idle) {
      send(ConsumeRequest.newBuilder().setKeepalive(true), 0);
      return call.read(Broker.SILENCE_MS - KEEPALIVE_MS, MILLISECONDS);
    }
  }

  private synchronized void setOwner(BlockingClientCall<ConsumeRequest, ?> call) {
    if (owner != null) {
      owner.halfClose(); // messages that were not started are requeued without a failed attempt
    }
    owner = call;
    requests = call == null ? 0 : 1;
  }

  /** Continue on a call that has taken over the leases, and repeat the acks and nacks that were not stored. */
  private synchronized void adopt(BlockingClientCall<ConsumeRequest, ?> call, ConsumerSession session) {
    setOwner(call);
    first.setResume(Resume.newBuilder().setSession(session.getId()));
    var kept = expand(session.getKept().getIdsList(), session.getKept().getCountsList());
    held.entrySet().removeIf(each -> each.getValue().result != null && !kept.containsKey(each.getKey()));
    int credit = CONCURRENCY;
    for (var job : held.values()) {
      if (job.result == null) {
        credit--;
      } else {
        job.request = send(job.result, 0);
      }
    }
    send(ConsumeRequest.newBuilder(), credit);
  }

  private synchronized void deliver(ConsumeResponse response) {
    held.values().removeIf(job -> job.request <= response.getAnswered());
    if (!isStopping.getAsBoolean()) {
      int at = 0;
      for (var each : expand(response.getIdsList(), response.getCountsList()).entrySet()) {
        int row = each.getValue();
        int set = column(response.getHeaderNumbersList(), row, 0);
        var headers = column(response.getHeadersList(), set, Headers.getDefaultInstance()).getTextsMap();
        start(each.getKey(), response.getBodies().substring(at, at + response.getSizes(row)), headers);
        at += response.getSizes(row);
      }
    } else if (held.isEmpty()) {
      setOwner(null);
    }
  }

  private void start(long id, ByteString body, Map<String, String> headers) {
    var job = new Job();
    held.put(id, job);
    threads.execute(() -> {
      var ids = MessageRanges.newBuilder().addIds(id);
      var result = ConsumeRequest.newBuilder();
      try {
        handler.handle(body, headers);
        result.setDone(ids);
      } catch (Throwable error) {
        System.err.println("message " + id + " is nacked: " + error);
        result.setReturned(ids);
      }
      synchronized (this) {
        job.result = result;
        job.request = send(result, 1);
      }
    });
  }

  /** Return the number of the request, or the largest number if it is not sent. */
  private synchronized long send(ConsumeRequest.Builder request, int credit) {
    request.setCredit(isStopping.getAsBoolean() ? 0 : credit);
    try {
      var isSent = requests > 0 && owner.write(request.build(), Broker.SILENCE_MS, MILLISECONDS);
      return isSent ? ++requests : Long.MAX_VALUE;
    } catch (StatusException | InterruptedException | TimeoutException error) {
      return Long.MAX_VALUE; // the next read reports why the call has failed
    }
  }

  /** Return the row of each message, by its id. */
  private static Map<Long, Integer> expand(List<Long> ids, List<Integer> counts) {
    var rows = new LinkedHashMap<Long, Integer>();
    for (int row = 0; row < ids.size(); row++) {
      for (int n = 0; n < column(counts, row, 1); n++) {
        rows.put(ids.get(row) + n, row);
      }
    }
    return rows;
  }

  /** Return a value of a column, which is omitted if all its values are the default. */
  private static <T> T column(List<T> values, int row, T fallback) {
    return values.isEmpty() ? fallback : values.get(row);
  }
}
