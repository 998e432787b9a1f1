import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.concurrent.locks.LockSupport;

/** How a Java program talks to the checker. events.py describes the protocol. */
final class Events {
  static final String NAME = System.getenv("RUN_NAME");
  static final List<String> URLS = List.of(System.getenv("AMQP_URLS").split(" "));
  static final int PREFETCH = Integer.parseInt(System.getenv("PREFETCH"));
  static final int WINDOW = 50; // unconfirmed messages

  static void record(String kind, Object value) {
    try {
      Files.writeString(Path.of("events"), kind + " " + value + "\n", StandardOpenOption.APPEND);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  /** Paces a publisher, and returns whether it should publish another message. */
  static boolean publishing() {
    LockSupport.parkNanos(5_000_000);
    return !Files.exists(Path.of("stop"));
  }

  static void work() {
    if (!Files.exists(Path.of("killed"))) LockSupport.parkNanos(100_000_000);
  }
}
