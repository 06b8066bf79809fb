import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Base64;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Receives HTTP callbacks from rdq, and verifies their signatures as Standard Webhooks describes. */
public final class Receiver {
  static final long TOLERANCE_SECONDS = 300;

  static boolean isGenuine(byte[] key, Headers headers, byte[] body) throws GeneralSecurityException {
    var timestamp = headers.getFirst("webhook-timestamp");
    var signatures = headers.getFirst("webhook-signature");
    if (signatures == null || timestamp == null || !timestamp.matches("\\d{1,18}")) return false;
    if (Math.abs(Instant.now().getEpochSecond() - Long.parseLong(timestamp)) > TOLERANCE_SECONDS) return false;
    var mac = Mac.getInstance("HmacSHA256");
    mac.init(new SecretKeySpec(key, "HmacSHA256"));
    mac.update((headers.getFirst("webhook-id") + "." + timestamp + ".").getBytes(UTF_8));
    var expected = ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(body))).getBytes(UTF_8);
    return Stream.of(signatures.split(" ")).anyMatch(one -> MessageDigest.isEqual(expected, one.getBytes(UTF_8)));
  }

  public static void main(String[] args) throws IOException {
    var key = Base64.getDecoder().decode(System.getenv().getOrDefault("WEBHOOK_SECRET", "").replace("whsec_", ""));
    if (key.length < 24) throw new IllegalStateException("Set WEBHOOK_SECRET to whsec_ and at least 24 bytes in base64.");
    int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8080"));
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext("/", exchange -> {
      try (exchange) {
        var headers = exchange.getRequestHeaders();
        var body = exchange.getRequestBody().readAllBytes();
        if (!isGenuine(key, headers, body)) {
          exchange.sendResponseHeaders(401, -1);
          return;
        }
        // Do the work here, once for each webhook-id: a task may arrive again.
        System.out.println("received " + headers.getFirst("webhook-id") + ": " + body.length + " bytes");
        exchange.sendResponseHeaders(204, -1);
      } catch (GeneralSecurityException error) {
        throw new IOException(error);
      }
    });
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
  }
}
