import MQ.MQEndpointsGrpc;
import MQ.Mq.QueueInfo;
import com.google.protobuf.ByteString;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import sybline.v1.MessagingOuterClass.PublishMessageRequest;
import sybline.v1.StreamsOuterClass.Headers;

/** Publishes 100 orders and a reminder, then handles them until Ctrl-C or SIGTERM. */
public final class Orders {
  public static void main(String[] arguments) throws Exception {
    var broker = new Broker("localhost:2221,localhost:2222,localhost:2223", "sybline", System.getenv("SYB_PASSWORD"));
    var queue = QueueInfo.newBuilder().setRoutingKey("orders").setName("orders").setSize(100_000).setRetryLimit(3);
    broker.call(MQEndpointsGrpc.getCreateQueueMethod(), queue.build(), Map.of());

    for (int n = 0; n < 100; n++) {
      broker.publish(message("order " + n).build()); // any thread may call this
    }

    var reminder = message("reminder").setHeaders(Headers.newBuilder().putTexts("customer", "acme"))
        .setDelayMs(2_000).setUniqueKey("remind acme").setUniqueUntil("ack").build();
    broker.publish(reminder);
    broker.publish(reminder); // dropped, because its unique key is taken

    var isStopping = new AtomicBoolean();
    var stopped = new CompletableFuture<Void>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      isStopping.set(true);
      stopped.completeOnTimeout(null, 20, TimeUnit.SECONDS).join(); // Java ends when this thread does
    }));
    try {
      new Consumer(broker, "orders", isStopping::get, (body, headers) -> {
        System.out.println("handled " + body.toStringUtf8() + " " + headers); // if this throws, the message is nacked
      }).run();
    } finally {
      stopped.complete(null);
    }
  }

  private static PublishMessageRequest.Builder message(String body) {
    return PublishMessageRequest.newBuilder().setRoutingKey("orders").setBody(ByteString.copyFromUtf8(body));
  }
}
