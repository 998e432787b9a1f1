import com.google.protobuf.ByteString;
import io.grpc.StatusException;
import java.util.ArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import sybline.v1.MessagingOuterClass.PublishMessageRequest;

/** Publishes and consumes with the example's files until its input ends, and prints what happens. */
public final class Ledger {
  public static void main(String[] arguments) throws Exception {
    var stopped = new CountDownLatch(1);
    var threads = Executors.newCachedThreadPool();
    threads.submit(() -> {
      System.in.readAllBytes();
      stopped.countDown();
      return null;
    });
    try {
      var broker = new Broker(System.getenv("ADDRESSES"), "sybline", System.getenv("SYB_PASSWORD"));
      var callers = new ArrayList<Future<?>>();
      for (int each = 0; each < 7; each++) {
        int caller = each;
        callers.add(threads.submit(() -> {
          for (int number = 0; stopped.getCount() > 0; number++) {
            var body = caller + "-" + number;
            var message = PublishMessageRequest.newBuilder().setRoutingKey(caller == 0 ? "nowhere" : "jobs");
            try {
              broker.publish(message.setBody(ByteString.copyFromUtf8(body)).build());
              System.out.println("confirmed " + body);
            } catch (StatusException error) {
              System.out.println("failed " + body);
            }
            Thread.sleep(100);
          }
          return null;
        }));
      }
      new Consumer(broker, "jobs", () -> stopped.getCount() == 0, (body, headers) -> {
        System.out.println("started " + body.toStringUtf8());
        switch (body.toStringUtf8()) {
          case "bad" -> throw new IllegalStateException("a bad job");
          case "long" -> stopped.await();
          default -> Thread.sleep(50);
        }
      }).run();
      for (var caller : callers) {
        caller.get();
      }
    } finally {
      threads.shutdownNow();
    }
  }
}
