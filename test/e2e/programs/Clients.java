import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Clients that use Java's HttpClient at its default settings. README.md explains what they print.
 *
 * <p>The arguments are the server's IP:PORT and the number of clients.
 */
public final class Clients {
  public static void main(String[] args) {
    for (int i = 0; i < Integer.parseInt(args[1]); i++) {
      int id = i;
      new Thread(() -> run(id, URI.create("http://" + args[0] + "/client/" + id))).start();
    }
  }

  private static void note(int id, String event) {
    System.out.println(System.currentTimeMillis() + " " + id + " " + event);
  }

  private static void run(int id, URI uri) {
    HttpClient client = HttpClient.newHttpClient();
    HttpRequest request = HttpRequest.newBuilder(uri).build();
    try {
      Thread.sleep(ThreadLocalRandom.current().nextLong(1000));
      while (true) {
        note(id, "asks");
        try {
          note(id, "gets " + client.send(request, BodyHandlers.ofString()).body());
          Thread.sleep(1000);
        } catch (IOException e) {
          note(id, "fails " + e);
          Thread.sleep(100);
        }
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }
}
