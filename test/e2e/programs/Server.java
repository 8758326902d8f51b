import com.sun.management.OperatingSystemMXBean;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.SplittableRandom;
import java.util.concurrent.Executors;

/**
 * A Java server. README.md explains its answers.
 *
 * <p>The argument is the CPU time of a full garbage collection, in milliseconds. The server fills its heap until a
 * collection takes about that long. Each fault starts one.
 */
public final class Server {
  /** An entry of the cache. References to random entries make a collection slow with little memory. */
  private record Entry(Entry left, Entry right) {}

  private static final int FIRST_ENTRIES = 500_000;
  private static final int CORRECTIONS = 2;
  private static final List<Entry> cache = new ArrayList<>(List.of(new Entry(null, null)));

  public static void main(String[] args) throws IOException, InterruptedException {
    fillHeap(Long.parseLong(args[0]));
    String name = System.getenv("HOSTNAME");
    HttpServer server = HttpServer.create(new InetSocketAddress(8080), 1024);
    server.createContext("/", exchange -> answer(exchange, name));
    server.setExecutor(Executors.newFixedThreadPool(4));
    server.start();
    while (true) {
      if (Files.deleteIfExists(Path.of(System.getenv("FAULTS"), name))) {
        System.gc();
      }
      Thread.sleep(100);
    }
  }

  private static void answer(HttpExchange exchange, String text) throws IOException {
    try (exchange) {
      exchange.getRequestBody().readAllBytes();
      byte[] body = text.getBytes(StandardCharsets.UTF_8);
      exchange.sendResponseHeaders(200, body.length);
      exchange.getResponseBody().write(body);
    }
  }

  /** Measures CPU time, because other programs on the machine don't change it much. */
  private static void fillHeap(long wantedMillis) {
    OperatingSystemMXBean system = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
    resize(FIRST_ENTRIES);
    for (int i = 0; i < CORRECTIONS; i++) {
      long before = system.getProcessCpuTime();
      System.gc();
      double millis = Math.max(10, (system.getProcessCpuTime() - before) / 1e6);
      resize((int) (cache.size() * wantedMillis / millis));
    }
  }

  private static void resize(int entries) {
    SplittableRandom random = new SplittableRandom(entries);
    while (cache.size() < entries) {
      cache.add(new Entry(cache.get(random.nextInt(cache.size())), cache.get(random.nextInt(cache.size()))));
    }
    cache.subList(entries, cache.size()).clear();
  }
}
