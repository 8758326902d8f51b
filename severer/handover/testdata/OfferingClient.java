import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.Scanner;

/**
 * Sends a POST for each version of HTTP on the standard input. With HTTP_2, the default, HttpClient offers an upgrade.
 * It repeats no POST. For each answer, this prints the version, and the headers Server and Connection.
 */
public class OfferingClient {
    public static void main(String[] arguments) throws Exception {
        var client = HttpClient.newHttpClient();
        System.out.println("ready");
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var request = HttpRequest.newBuilder(URI.create("http://web/order"))
                .version(HttpClient.Version.valueOf(input.nextLine())).POST(HttpRequest.BodyPublishers.ofString("hi"));
            var answer = client.send(request.build(), BodyHandlers.discarding());
            System.out.println(answer.version() + " " + answer.headers().allValues("Server") + " " + answer.headers().allValues("Connection"));
        }
    }
}
