import MQ.Mq.QueueInfo;
import com.google.protobuf.ByteString;
import io.grpc.StatusException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;

/** Publishes 10,000 orders, then handles orders until Ctrl-C or SIGTERM. */
public final class Orders {
  private static int handled;

  public static void main(String[] arguments) throws StatusException, InterruptedException {
    var isStopping = new AtomicBoolean();
    var program = Thread.currentThread();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      isStopping.set(true);
      try {
        program.join(20_000); // Java ends when this thread does
      } catch (InterruptedException error) {
        Thread.currentThread().interrupt();
      }
    }));

    try (var broker = new Broker("localhost:2221", "sybline", System.getenv("SYB_PASSWORD"))) {
      broker.calls().createQueue(QueueInfo.newBuilder()
          .setRoutingKey("orders").setName("orders").setSize(100_000).setRetryLimit(3).setHasDLQueue(true).build());

      List<ByteString> orders =
          IntStream.range(0, 10_000).mapToObj(number -> ByteString.copyFromUtf8("order " + number)).toList();
      new Publisher(broker).publish("orders", orders);
      System.out.println("published " + orders.size());

      // If the handler throws, the message is nacked.
      Consumer.consume(broker, "orders", isStopping, order -> {
        handled++;
        if (handled % 1_000 == 0) {
          System.out.println("handled " + handled);
        }
      });
    }
  }
}
