"""Logs with the `logging` module, in the style that the argument names, and then dies of an exception."""

import logging
import os
import sys
import time

TRACE, SPAN = os.environ["TRACE_ID"], os.environ["SPAN_ID"]
STYLES = {
    "default": logging.BASIC_FORMAT,
    "asctime": "%(asctime)s - %(name)s - %(levelname)s - %(message)s",
    "traced": f"%(asctime)s %(levelname)s [%(name)s] [%(filename)s:%(lineno)d] [trace_id={TRACE} span_id={SPAN}] "
    "- %(message)s",
}


def announce(event: str) -> None:
    with open("events", "a") as events:
        print(time.time_ns() // 1_000_000, os.path.getsize("log"), event, file=events)


def charge(order: int) -> None:
    try:
        int("twelve")
    except ValueError as error:
        raise RuntimeError(f"cannot charge order {order}") from error


def refund(order: int) -> None:
    try:
        charge(order)
    except RuntimeError:
        raise KeyError(order)


style = sys.argv[1]
has = {"default": "", "asctime": "timed", "traced": "timed traced"}[style]
logging.basicConfig(level=logging.DEBUG, format=STYLES[style])
log = logging.getLogger("shop")
announce(f"debug {has}")
log.debug("the cart has 3 items")
announce(f"info {has}")
log.info("order 17 was placed without an error")
announce(f"warn {has}")
log.warning("the stock is low")
announce(f"error {has}")
try:
    refund(18)
except KeyError:
    log.exception("the refund failed")
announce(f"fatal {has}")
log.critical("the database is gone")
announce(f"info {has}")
log.info("order 19 was placed")
announce("crash")
charge(20)
