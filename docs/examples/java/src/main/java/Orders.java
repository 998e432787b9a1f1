import MQ.MQEndpointsGrpc;
import MQ.Mq.QueueInfo;
import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;

/** Publishes 10,000 orders and a reminder, then handles them until Ctrl-C or SIGTERM. */
public final class Orders {
  public static void main(String[] arguments) throws Exception {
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

    var addresses = "localhost:2221,localhost:2222,localhost:2223";
    try (var broker = new Broker(addresses, "sybline", System.getenv("SYB_PASSWORD"))) {
      var queue = QueueInfo.newBuilder()
          .setRoutingKey("orders").setName("orders").setSize(100_000).setRetryLimit(3).setHasDLQueue(true).build();
      broker.call((member, deadline) ->
          MQEndpointsGrpc.newBlockingV2Stub(member).withDeadline(deadline).createQueue(queue));

      var publisher = new Publisher(broker);
      var orders = IntStream.range(0, 100).mapToObj(number -> ByteString.copyFromUtf8("order " + number)).toList();
      var results = new CompletableFuture<?>[100];
      for (int call = 0; call < results.length; call++) {
        results[call] = publisher.publish("orders", orders, Publisher.Options.NONE);
      }
      CompletableFuture.allOf(results).get();
      System.out.println("published 10000");

      var options = new Publisher.Options(Map.of("customer", "acme"), Duration.ofSeconds(2), "remind acme");
      for (int call = 0; call < 2; call++) {
        var isStored = publisher.publish("orders", List.of(ByteString.copyFromUtf8("reminder")), options).get();
        System.out.println("reminder stored: " + isStored);
      }

      var handled = new AtomicInteger();
      new Consumer(broker, "orders", isStopping::get, (body, headers) -> {
        // If the handler throws, the message is nacked.
        if (headers.containsKey("customer")) {
          System.out.println(body.toStringUtf8() + " for " + headers.get("customer"));
          return;
        }
        int count = handled.incrementAndGet();
        if (count % 1_000 == 0) {
          System.out.println("handled " + count);
        }
      }).run();
    }
  }
}
