// Inserts rows with the manual's recipe; see scripts/drivers.
import com.zaxxer.hikari.*;
import java.sql.*;

public class Writer {
  static HikariDataSource recipe(String url) {
    // RECIPE
    return pool;
  }

  public static void main(String[] args) throws Exception {
    String name = args[1], url = args[2];
    HikariDataSource pool = new HikariDataSource();
    if (name.endsWith("proxy")) {
      pool.setJdbcUrl(url);
    } else {
      pool = recipe(url);
    }
    for (long n = 1; ; n++, Thread.sleep(100)) {
      try (Connection conn = pool.getConnection();
          PreparedStatement insert = conn.prepareStatement("INSERT INTO items (writer, n) VALUES (?, ?)")) {
        conn.setAutoCommit(false);
        insert.setString(1, name);
        insert.setLong(2, n);
        insert.executeUpdate();
        conn.commit();
        System.out.println(n);
      } catch (SQLException e) {
        System.out.println(e.toString().replace('\n', ' '));
      }
    }
  }
}
