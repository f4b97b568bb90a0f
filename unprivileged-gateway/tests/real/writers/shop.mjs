// Logs with pino, and then dies of an error with a cause. The IDs have the keys that OpenTelemetry gives them.
import { appendFileSync, statSync } from "node:fs";
import pino from "pino";

const announce = (event) => appendFileSync("events", `${Date.now()} ${statSync("log").size} ${event}\n`);

function failure(order) {
  try {
    statSync("prices.json");
  } catch (cause) {
    return new Error(`cannot charge order ${order}`, { cause });
  }
}

const log = pino({ level: "debug" }, pino.destination({ sync: true }));
const traced = log.child({ trace_id: process.env.TRACE_ID, span_id: process.env.SPAN_ID });
announce("debug timed");
log.debug({ cart: { items: 3, level: "gold" } }, "the cart has 3 items");
announce("info timed");
log.info("order 17 was placed without an error");
announce("warn timed traced");
traced.warn("the stock is low");
announce("error timed traced");
traced.error(failure(18), "the payment failed");
announce("fatal timed");
log.fatal("the database is gone");
announce("info timed");
log.info("order 19 was placed");
announce("crash");
throw failure(20);
