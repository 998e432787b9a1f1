import static java.util.stream.Collectors.joining;

import java.net.URI;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.Address;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.connection.AbstractConnectionFactory.AddressShuffleMode;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.adapter.MessageListenerAdapter;

/** Spring AMQP with correlated confirms and a listener container. The argument is "listener", "stream" or "reply-to". */
public class Spring {
  public static class Handlers {
    public void consume(String id) {
      Events.work();
      Events.record("consumed", id);
    }

    public String reply(String id) {
      return "reply to " + id;
    }
  }

  private static CachingConnectionFactory connect(boolean isStream) {
    var factory = new CachingConnectionFactory(URI.create(Events.URLS.get(0)));
    factory.setAddresses(
        Events.URLS.stream().map(URI::create).map(url -> url.getHost() + ":" + url.getPort()).collect(joining(",")));
    factory.setAddressShuffleMode(AddressShuffleMode.NONE);
    factory.setPublisherConfirmType(CachingConnectionFactory.ConfirmType.CORRELATED);
    var connections = new AtomicInteger();
    factory.addConnectionListener(connection -> {
      if (connections.incrementAndGet() > 1) Events.record("reconnected", "");
    });
    var queue = QueueBuilder.durable(Events.NAME);
    new RabbitAdmin(factory).declareQueue((isStream ? queue.stream() : queue.quorum()).build());
    return factory;
  }

  private static void listen(CachingConnectionFactory factory, String handler, boolean isStream) {
    var container = new SimpleMessageListenerContainer(factory);
    container.setQueueNames(Events.NAME);
    container.setPrefetchCount(Events.PREFETCH);
    if (isStream) container.setConsumerArguments(Map.of("x-stream-offset", "first"));
    container.setRecoveryInterval(500);
    container.setMessageListener(new MessageListenerAdapter(new Handlers(), handler));
    container.start();
  }

  private static void publish(RabbitTemplate template) throws InterruptedException {
    var window = new Semaphore(Events.WINDOW);
    for (int number = 0; Events.publishing(); number++) {
      var correlation = new CorrelationData("" + number);
      String id = correlation.getId();
      window.acquire();
      correlation.getFuture().whenComplete((confirm, error) -> {
        if (error == null && confirm.ack()) Events.record("confirmed", id);
        else System.out.println("not confirmed: " + id + ": " + (error == null ? confirm.reason() : error));
        window.release();
      });
      Events.record("sent", id);
      try {
        template.convertAndSend("", Events.NAME, id, correlation);
      } catch (AmqpException error) {
        correlation.getFuture().completeExceptionally(error);
      }
    }
    window.acquire(Events.WINDOW);
  }

  private static void call(RabbitTemplate template) throws Exception {
    template.setReplyTimeout(60_000);
    // Spring falls back to temporary queues without a word if the broker has no direct reply-to.
    template.setAfterReceivePostProcessors(reply -> {
      String queue = reply.getMessageProperties().getConsumerQueue();
      if (!Address.AMQ_RABBITMQ_REPLY_TO.equals(queue)) Events.record("error", "a reply came from queue " + queue);
      return reply;
    });
    for (int number = 0; Events.publishing(); number++) {
      var correlation = new CorrelationData("" + number);
      String id = correlation.getId();
      Events.record("sent", id);
      Object reply = template.convertSendAndReceive("", Events.NAME, id, correlation);
      if (correlation.getFuture().get(60, TimeUnit.SECONDS).ack()) Events.record("confirmed", id);
      if (("reply to " + id).equals(reply)) Events.record("consumed", id);
      else Events.record("error", "request " + id + " got " + reply);
    }
  }

  public static void main(String[] arguments) {
    boolean replies = arguments[0].equals("reply-to"), isStream = arguments[0].equals("stream");
    try {
      var factory = connect(isStream);
      listen(factory, replies ? "reply" : "consume", isStream);
      if (replies) call(new RabbitTemplate(factory));
      else publish(new RabbitTemplate(factory));
      Events.record("finished", "");
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1); // The container's threads would keep the process alive.
    }
  }
}
