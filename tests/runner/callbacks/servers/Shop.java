import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.catalina.connector.Connector;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.util.net.SSLHostConfig;
import org.apache.tomcat.util.net.SSLHostConfigCertificate;

/** Answers with the status that the handler is named after, and a known key with 200. Takes a folder, a port and a scheme. */
public class Shop extends HttpServlet {
    private final Set<String> keys = ConcurrentHashMap.newKeySet();

    @Override
    protected void doPost(HttpServletRequest request, HttpServletResponse response) throws IOException {
        request.getInputStream().readAllBytes();
        String key = request.getHeader("Idempotency-Key");
        response.setStatus(keys.add(key) ? request.getIntHeader("rdq-handler") : 200);
        response.getWriter().print(key);
    }

    public static void main(String[] arguments) throws Exception {
        Tomcat tomcat = new Tomcat();
        tomcat.setBaseDir(arguments[0]);
        Connector connector = tomcat.getConnector();
        connector.setProperty("address", "127.0.0.1");
        connector.setPort(Integer.parseInt(arguments[1]));
        if (arguments[2].equals("https")) {
            SSLHostConfig tls = new SSLHostConfig();
            var certificate = new SSLHostConfigCertificate(tls, SSLHostConfigCertificate.Type.UNDEFINED);
            certificate.setCertificateFile("server.pem");
            tls.addCertificate(certificate);
            connector.addSslHostConfig(tls);
            connector.setProperty("SSLEnabled", "true");
        }
        Tomcat.addServlet(tomcat.addContext("", null), "shop", new Shop()).addMapping("/");
        tomcat.start();
        tomcat.getServer().await();
    }
}
