import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;

/** Connects to the database that the PG variables name. In your application, use your DataSource. */
public final class Database {
  public static Connection connect() throws SQLException {
    var env = System.getenv();
    var user = env.getOrDefault("PGUSER", System.getProperty("user.name"));
    var url = "jdbc:postgresql://%s:%s/%s?sslmode=%s&socketTimeout=30".formatted(
        env.getOrDefault("PGHOST", "localhost"),
        env.getOrDefault("PGPORT", "5432"),
        env.getOrDefault("PGDATABASE", user),
        env.getOrDefault("PGSSLMODE", "prefer"));
    return DriverManager.getConnection(url, user, env.get("PGPASSWORD"));
  }
}
