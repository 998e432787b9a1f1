import com.rabbitmq.client.*;
import java.util.concurrent.LinkedBlockingQueue;

/** Runs the AMQP example of docs/clients/java.md. */
public class Page {
  public static void main(String[] arguments) throws Exception {
    // EXAMPLE
  }
}
