import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Logs with java.util.logging in its default format, and then dies of an exception with causes. */
public class Plain {
    static void announce(String event) throws IOException {
        String line = System.currentTimeMillis() + " " + Files.size(Path.of("log")) + " " + event + "\n";
        Files.writeString(Path.of("events"), line, StandardOpenOption.APPEND);
    }

    static RuntimeException failure(int order) {
        try {
            throw new AssertionError(Integer.parseInt("twelve"));
        } catch (NumberFormatException cause) {
            var error = new IllegalStateException("cannot charge order " + order, new IOException("no price", cause));
            error.addSuppressed(new IOException("cannot close the connection"));
            return error;
        }
    }

    public static void main(String[] arguments) throws IOException {
        Logger log = Logger.getLogger("shop");
        announce("info timed");
        log.info("order 17 was placed without an error");
        announce("warn timed");
        log.warning("the stock is low");
        announce("error timed");
        log.log(Level.SEVERE, "the payment failed", failure(18));
        announce("info timed");
        log.info("order 19 was placed");
        announce("crash");
        throw failure(20);
    }
}
