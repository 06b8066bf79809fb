import java.sql.SQLException;

/** Stores an order and submits its task in one transaction: either both exist, or neither does. */
public final class Producer {
  public static void main(String[] args) throws SQLException {
    int order = Integer.parseInt(args[0]);
    try (var db = Database.connect()) {
      db.setAutoCommit(false);
      try (var submit = db.prepareStatement("select rdq.submit('shop', 'charge', ?::json)");
          var insert = db.prepareStatement("insert into orders (id) values (?)")) {
        submit.setString(1, "{\"order\":" + order + "}");
        var task = submit.executeQuery();
        task.next();
        insert.setInt(1, order);
        insert.executeUpdate();
        db.commit();
        System.out.println("submitted " + task.getString(1));
      } catch (SQLException error) {
        db.rollback();
        throw error;
      }
    }
  }
}
