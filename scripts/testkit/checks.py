"""Assertions, and waits for conditions. They also serve the programs that run without pytest."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class Failed(AssertionError):
    """A test did not get the result that it expected."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failed(message)


def expect_equal(what: str, found: object, expected: object) -> None:
    expect(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def wait_for(
    what: str,
    poll: Callable[[], T | None],
    seconds: float = 60,
    *,
    interval: float = 0.1,
    idle_factor: float = 0,
    retry_on: tuple[type[Exception], ...] = (OSError, ValueError),
) -> T:
    """Returns the first true result of `poll`. A timeout reports the last exception of `retry_on`.

    The pause between two polls is `interval` seconds, plus `idle_factor` times the duration of the poll.
    """
    deadline = time.monotonic() + seconds
    while True:
        started, reason = time.monotonic(), ""
        try:
            if result := poll():
                return result
        except retry_on as error:
            reason = f": {error}"
        now = time.monotonic()
        expect(now < deadline, f"timed out after {seconds:.0f} s waiting for {what}{reason}")
        time.sleep(interval + idle_factor * (now - started))


def wait_equal(what: str, poll: Callable[[], object], expected: object, seconds: float = 60) -> None:
    def is_equal() -> bool:
        if (found := poll()) != expected:
            raise ValueError(f"expected {expected!s:.300}, found {found!s:.300}")
        return True

    wait_for(what, is_equal, seconds)
