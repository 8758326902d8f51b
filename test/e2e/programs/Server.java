import com.sun.management.OperatingSystemMXBean;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.management.GarbageCollectorMXBean;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.SplittableRandom;
import java.util.concurrent.Executors;

/**
 * A Java server for the harm suite. Each answer is the name of its pod.
 *
 * <p>The argument is the CPU time of a full garbage collection, in milliseconds. The server fills its heap until a
 * collection takes about that long. On port 8081, PUT /collect starts one, and returns how long it stopped the JVM.
 */
public final class Server {
  /** An entry of the cache. References to random entries make a collection slow with little memory. */
  private record Entry(Entry left, Entry right) {}

  private static final int FIRST_ENTRIES = 500_000;
  private static final int CORRECTIONS = 2;
  private static final List<Entry> cache = new ArrayList<>(List.of(new Entry(null, null)));

  public static void main(String[] args) throws IOException {
    fillHeap(Long.parseLong(args[0]));
    String name = System.getenv("HOSTNAME");
    HttpServer control = HttpServer.create(new InetSocketAddress(8081), 0);
    control.createContext("/collect", exchange -> answer(exchange, collect()));
    control.start();
    HttpServer server = HttpServer.create(new InetSocketAddress(8080), 1024);
    server.createContext("/", exchange -> answer(exchange, name));
    server.setExecutor(Executors.newFixedThreadPool(4));
    server.start();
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

  private static String collect() {
    Instant began = Instant.now();
    long before = collectionMillis();
    System.gc();
    return "{\"began\": \"" + began + "\", \"milliseconds\": " + (collectionMillis() - before) + "}";
  }

  private static long collectionMillis() {
    long sum = 0;
    for (GarbageCollectorMXBean collector : ManagementFactory.getGarbageCollectorMXBeans()) {
      sum += collector.getCollectionTime();
    }
    return sum;
  }
}
