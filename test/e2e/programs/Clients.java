import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Clients that use Java's HttpClient at its default settings. They print the lines that service.ParseRequests reads.
 *
 * <p>The arguments are the server's IP:PORT and the number of clients.
 */
public final class Clients {
  public static void main(String[] args) {
    for (int i = 0; i < Integer.parseInt(args[1]); i++) {
      int id = i;
      new Thread(() -> run(id, URI.create("http://" + args[0] + "/connection/" + id))).start();
    }
  }

  private static void run(int id, URI uri) {
    HttpClient client = HttpClient.newHttpClient();
    HttpRequest request = HttpRequest.newBuilder(uri).build();
    try {
      Thread.sleep(ThreadLocalRandom.current().nextLong(1000));
      while (true) {
        long start = System.currentTimeMillis();
        String result;
        try {
          result = client.send(request, BodyHandlers.ofString()).body();
        } catch (IOException e) {
          result = "!" + e;
        }
        System.out.println(id + " " + start + " " + System.currentTimeMillis() + " " + result);
        Thread.sleep(result.startsWith("!") ? 100 : 1000);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }
}
