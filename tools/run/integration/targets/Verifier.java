import static java.nio.charset.StandardCharsets.UTF_8;

import com.standardwebhooks.Webhook;
import com.standardwebhooks.exceptions.WebhookVerificationException;
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;

/** Usage: Verifier PORT SECRET. Responds 204 to correctly signed requests, otherwise 401. */
public class Verifier {
    public static void main(String[] args) throws Exception {
        var webhook = new Webhook(args[1]);
        var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0]));
        var server = HttpServer.create(address, 0);
        server.createContext("/", exchange -> {
            try {
                var body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
                webhook.verify(body, exchange.getRequestHeaders());
                exchange.sendResponseHeaders(204, -1);
            } catch (WebhookVerificationException error) {
                exchange.sendResponseHeaders(401, 0);
                exchange.getResponseBody().write(error.getMessage().getBytes(UTF_8));
            }
            exchange.close();
        });
        server.start();
    }
}
