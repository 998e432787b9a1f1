import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.ByteString;
import io.grpc.Deadline;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.stub.StreamObserver;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.BooleanSupplier;
import sybline.v1.StreamsGrpc;
import sybline.v1.StreamsOuterClass.ConsumeRequest;
import sybline.v1.StreamsOuterClass.ConsumeResponse;
import sybline.v1.StreamsOuterClass.ConsumerSession;
import sybline.v1.StreamsOuterClass.MessageRanges;
import sybline.v1.StreamsOuterClass.Resume;

/** Passes the messages of a queue to a handler. */
final class Consumer {
  private static final int CONCURRENCY = 16; // handlers that run at once, and so the prefetch
  private static final long KEEPALIVE_MS = 2_000; // the member responds to each, so that silence means a failure

  /** Handles one message. If it throws, the message is nacked. */
  interface Handler {
    void handle(ByteString body, Map<String, String> headers) throws Exception;
  }

  private static final class Job {
    Boolean succeeded; // null while it runs
    long request = Long.MAX_VALUE; // the request that has its ack or nack
  }

  /** One consume call, on a connection of its own. Its events are responses, and then a Status. */
  private final class Call implements StreamObserver<ConsumeResponse> {
    final BlockingQueue<Object> events = new LinkedBlockingQueue<>(); // the credit bounds it
    final ManagedChannel member = broker.connect(turn++);
    final StreamObserver<ConsumeRequest> requests =
        StreamsGrpc.newStub(Broker.withHeader(broker.signed(member), "syb-resumable", "true")).consume(this);
    long sent = 1;
    boolean isClosed;

    @Override public void onNext(ConsumeResponse response) { events.add(response); }
    @Override public void onError(Throwable error) { events.add(Status.fromThrowable(error)); }
    @Override public void onCompleted() { events.add(Status.OK); }

    void close() {
      if (!isClosed) {
        isClosed = true;
        requests.onCompleted();
        CompletableFuture.delayedExecutor(Broker.SILENCE_MS, MILLISECONDS).execute(member::shutdownNow);
      }
    }
  }

  private final Broker broker;
  private final BooleanSupplier isStopping;
  private final Handler handler;
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final ConsumeRequest.Builder first; // the first request of the next call
  // Calls stay open until a later one has resumed, because closing them requeues their messages.
  private final Deque<Call> calls = new ArrayDeque<>();
  private int turn;
  // The handlers' threads share the rest, under this object's lock.
  private final Map<Long, Job> held = new HashMap<>(); // from their delivery until their ack or nack is stored
  private int running;
  private Call current; // the call that takes acks, if there is one

  Consumer(Broker broker, String queue, BooleanSupplier isStopping, Handler handler) {
    this.broker = broker;
    this.isStopping = isStopping;
    this.handler = handler;
    first = ConsumeRequest.newBuilder().setQueue(queue).setSubscription(UUID.randomUUID().toString());
  }

  /** Consume until `isStopping`, then finish the running handlers and return. */
  void run() throws StatusException, InterruptedException {
    try {
      while (!isDone()) {
        var status = receive(open());
        if (!status.isOk()) {
          calls.removeLast().close();
          broker.recover(status.asException(), true);
        }
      }
    } finally {
      calls.forEach(Call::close);
      threads.shutdown();
    }
  }

  private synchronized boolean isDone() {
    return isStopping.getAsBoolean() && running == 0 && held.isEmpty();
  }

  private synchronized Call open() {
    if (first.hasResume()) {
      first.getResumeBuilder().setAttempt(first.getResume().getAttempt() % 32_767 + 1)
          .setHeld(MessageRanges.newBuilder().addAllIds(held.keySet()));
    }
    calls.add(new Call());
    calls.getLast().requests.onNext(first.build());
    return calls.getLast();
  }

  /** Use a call until it ends, fails or falls silent. */
  private Status receive(Call call) throws InterruptedException {
    try {
      for (var silent = Deadline.after(Broker.SILENCE_MS, MILLISECONDS); !silent.isExpired();) {
        var event = call.events.poll(Math.min(KEEPALIVE_MS, silent.timeRemaining(MILLISECONDS) + 1), MILLISECONDS);
        if (event instanceof Status status) {
          return status;
        } else if (event instanceof ConsumeResponse response) {
          silent = Deadline.after(Broker.SILENCE_MS, MILLISECONDS);
          if (response.hasSession()) {
            adopt(call, response.getSession());
          }
          deliver(response);
          if (isDone()) {
            call.close(); // messages that were not started are requeued without a failed attempt
          } else if (response.getEnding()) {
            return Status.OK;
          }
        } else {
          send(ConsumeRequest.newBuilder().setKeepalive(true), 0);
        }
      }
      System.err.println("leaving a silent member");
      return Status.OK;
    } finally {
      synchronized (this) {
        current = null;
      }
    }
  }

  /** Continue on a call that has sent its first response. */
  private synchronized void adopt(Call call, ConsumerSession session) {
    current = call;
    first.setResume(Resume.newBuilder().setSession(session.getId()));
    while (calls.size() > 1) {
      calls.removeFirst().close();
    }
    var kept = new HashSet<Long>();
    var ranges = session.getKept();
    for (int row = 0; row < ranges.getIdsCount(); row++) {
      for (int place = 0; place < (ranges.getCountsCount() == 0 ? 1 : ranges.getCounts(row)); place++) {
        kept.add(ranges.getIds(row) + place);
      }
    }
    held.keySet().retainAll(kept); // the others have their acks stored, or have lost their leases
    held.forEach((id, job) -> {
      if (job.succeeded != null) {
        settle(id, job, 0);
      }
    });
    send(ConsumeRequest.newBuilder(), CONCURRENCY - running);
  }

  private synchronized void deliver(ConsumeResponse response) {
    held.values().removeIf(job -> job.request <= response.getAnswered());
    for (int row = 0, at = 0; row < response.getIdsCount() && !isStopping.getAsBoolean(); row++) {
      // A column is omitted if all its values are the default.
      int count = response.getCountsCount() == 0 ? 1 : response.getCounts(row);
      int set = response.getHeaderNumbersCount() == 0 ? 0 : response.getHeaderNumbers(row);
      Map<String, String> headers = response.getHeadersCount() == 0 ? Map.of() : response.getHeaders(set).getTextsMap();
      for (int place = 0; place < count; place++, at += response.getSizes(row)) {
        start(response.getIds(row) + place, response.getBodies().substring(at, at + response.getSizes(row)), headers);
      }
    }
  }

  private void start(long id, ByteString body, Map<String, String> headers) {
    var job = new Job();
    held.put(id, job);
    running++;
    threads.execute(() -> {
      var succeeded = false;
      try {
        handler.handle(body, headers);
        succeeded = true;
      } catch (Exception error) {
        System.err.println("message " + id + " is nacked: " + error);
      } finally {
        synchronized (this) {
          running--;
          job.succeeded = succeeded;
          settle(id, job, 1);
        }
      }
    });
  }

  private void settle(long id, Job job, int credit) {
    var request = ConsumeRequest.newBuilder();
    if (held.get(id) == job) { // otherwise its lease was lost
      (job.succeeded ? request.getDoneBuilder() : request.getReturnedBuilder()).addIds(id);
    }
    job.request = send(request, credit);
  }

  /** Return the number of the request, or the largest number if there is no call to send it on. */
  private synchronized long send(ConsumeRequest.Builder request, int credit) {
    if (current == null || current.isClosed) {
      return Long.MAX_VALUE;
    }
    current.requests.onNext(request.setCredit(isStopping.getAsBoolean() ? 0 : credit).build());
    return ++current.sent;
  }
}
