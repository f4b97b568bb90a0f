// Prints a login with the password in its argument. test_secrets_in_logs.py describes the output.
import java.io.StringWriter;
import java.net.URLEncoder;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;

public class Login {
    record Account(String user, String password, String city) {}

    record Bean(String password) {
        @Override
        public String toString() {
            return "Bean{user='alice', password='" + password + "', city='vienna'}";
        }
    }

    static void show(String form, Object value) {
        System.out.println("--- " + form + "\n" + value);
    }

    public static void main(String[] arguments) throws Exception {
        String password = arguments[0], encoded = URLEncoder.encode(password, "UTF-8");
        var fields = new TreeMap<>(Map.of("user", "alice", "password", password, "city", "vienna"));
        show("record", new Account("alice", password, "vienna"));
        show("toString", new Bean(password));
        show("Map", fields);
        show("entries", fields.entrySet());
        var properties = new Properties();
        fields.forEach((name, value) -> properties.put("db." + name, value));
        show("Properties", properties);
        var stored = new StringWriter();
        properties.store(stored, null);
        show("stored Properties", stored);
        var form = new TreeMap<String, List<String>>();
        fields.forEach((name, value) -> form.put(name, List.of(value)));
        show("parsed form", form);
        show("form", "user=alice&password=" + encoded + "&city=vienna");
        show("JDBC", "jdbc:postgresql://db/vienna?user=alice&password=" + encoded + "&ssl=true");
        show("JDBC for SQL Server", "jdbc:sqlserver://db;user=alice;password=" + password + ";databaseName=vienna");
    }
}
