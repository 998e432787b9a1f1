import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.Address;
import com.rabbitmq.client.AddressResolver;
import com.rabbitmq.client.AlreadyClosedException;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import com.rabbitmq.client.Recoverable;
import com.rabbitmq.client.RecoveryListener;
import java.io.IOException;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;

/**
 * RabbitMQ's Java client with asynchronous confirms. Its automatic recovery restores the topology and the consumer.
 * With the argument "defaults" it keeps its recovery interval, and has an exclusive consumer and an exclusive queue.
 */
public class JavaClient implements RecoveryListener {
  private final ConcurrentSkipListMap<Long, Integer> unconfirmed = new ConcurrentSkipListMap<>();
  private final Channel channel;
  private boolean recovering;

  JavaClient(Connection connection) throws IOException {
    channel = connection.createChannel();
    channel.confirmSelect();
    channel.addConfirmListener(this::confirm, (tag, multiple) -> Events.record("error", "nack of " + tag));
    ((Recoverable) connection).addRecoveryListener(this);
  }

  private void confirm(long tag, boolean multiple) {
    var confirmed = multiple ? unconfirmed.headMap(tag, true) : unconfirmed.subMap(tag, true, tag, true);
    confirmed.values().forEach(id -> Events.record("confirmed", id));
    confirmed.clear();
  }

  @Override
  public synchronized void handleRecoveryStarted(Recoverable connection) {
    recovering = true;
    unconfirmed.clear(); // Their outcome is unknown, and the new channel counts from 1.
  }

  @Override
  public synchronized void handleRecovery(Recoverable connection) {
    recovering = false;
    Events.record("reconnected", "");
  }

  private synchronized void publishIfReady(int id) {
    if (recovering || unconfirmed.size() >= Events.WINDOW) return;
    Events.record("sent", id);
    unconfirmed.put(channel.getNextPublishSeqNo(), id);
    try {
      channel.basicPublish(Events.NAME, "order", MessageProperties.PERSISTENT_BASIC, ("" + id).getBytes(UTF_8));
    } catch (IOException | AlreadyClosedException error) {
      System.out.println("not published: " + id + ": " + error);
    }
  }

  private static void consume(Channel channel, boolean exclusive) throws IOException {
    channel.exchangeDeclare(Events.NAME, "direct", true);
    channel.queueDeclare(Events.NAME, true, false, false, Map.of("x-queue-type", "quorum"));
    channel.queueBind(Events.NAME, Events.NAME, "order");
    channel.basicQos(Events.PREFETCH);
    channel.basicConsume(
        Events.NAME, false, "", false, exclusive, null,
        (tag, delivery) -> {
          Events.work();
          try {
            channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
            // Only now, so that what was prefetched from a killed member counts when it has been redelivered.
            Events.record("consumed", new String(delivery.getBody(), UTF_8));
          } catch (IOException | AlreadyClosedException error) {
            System.out.println("not acked, so it will be redelivered: " + error);
          }
        },
        tag -> Events.record("error", "the broker cancelled the consumer"));
  }

  /** The default resolver shuffles the addresses, but the checker chooses the first member. */
  private static class InOrder implements AddressResolver {
    @Override
    public List<Address> getAddresses() {
      return Events.URLS.stream().map(URI::create).map(url -> new Address(url.getHost(), url.getPort())).toList();
    }

    @Override
    public List<Address> maybeShuffle(List<Address> addresses) {
      return addresses;
    }
  }

  public static void main(String[] arguments) throws Exception {
    var factory = new ConnectionFactory();
    factory.setUri(Events.URLS.get(0));
    boolean defaults = List.of(arguments).contains("defaults");
    if (!defaults) factory.setNetworkRecoveryInterval(500);
    Connection connection = factory.newConnection(new InOrder());
    consume(connection.createChannel(), defaults);
    Channel inbox = connection.createChannel();
    String own = Events.NAME + ".own";
    if (defaults) inbox.queueDeclare(own, false, true, false, null);
    var client = new JavaClient(connection);
    for (int id = 0; Events.publishing(); id++) client.publishIfReady(id);
    while (!client.unconfirmed.isEmpty()) Thread.sleep(10); // The checker has the deadline.
    if (defaults) inbox.queueDeclarePassive(own); // It throws unless the recovery has declared it again.
    Events.record("finished", "");
    Thread.currentThread().join();
  }
}
