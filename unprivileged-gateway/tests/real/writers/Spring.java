import java.io.IOException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.MDC;
import org.springframework.boot.SpringApplication;

/** Logs with Spring Boot's own configuration of logback. The keys in the MDC are those of Micrometer Tracing. */
public class Spring {
    public static void main(String[] arguments) throws IOException {
        SpringApplication.run(Spring.class, arguments);
        Logger log = LoggerFactory.getLogger("com.example.shop.Orders");
        Plain.announce("info timed");
        log.info("order 17 was placed without an error");
        MDC.put("traceId", System.getenv("TRACE_ID"));
        MDC.put("spanId", System.getenv("SPAN_ID"));
        Plain.announce("warn timed traced");
        log.warn("the stock is low");
        Plain.announce("error timed traced");
        log.error("the payment failed", Plain.failure(18));
        Plain.announce("info timed traced");
        log.info("the cart is {}", "{\n  \"items\" : [ 1, 2 ],\n  \"total\" : 12\n}");
        MDC.clear();
        Plain.announce("info timed");
        log.info("order 19 was placed");
    }
}
