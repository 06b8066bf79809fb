import org.flywaydb.core.Flyway;

/** Flyway with its defaults, on the database of a JDBC URL. */
public class Migrate {
  public static void main(String[] args) {
    Flyway.configure().dataSource(args[0], null, null).load().migrate();
  }
}
