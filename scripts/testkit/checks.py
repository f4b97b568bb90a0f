"""Assertions, waits for conditions, and a test runner."""

import threading
import time
import traceback
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")
# A test may return a line of measurements.
Test = Callable[[], str | None]

# Setting this event makes every wait fail, so that the tests of all threads clean up and return.
interrupted = threading.Event()


class Failed(AssertionError):
    """A test did not get the result that it expected."""


class Skipped(Exception):
    """A test has found that this machine cannot run it."""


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
        expect(not interrupted.wait(interval + idle_factor * (now - started)), "the run was interrupted")


def wait_equal(what: str, poll: Callable[[], object], expected: object, seconds: float = 60) -> None:
    def is_equal() -> bool:
        if (found := poll()) != expected:
            raise ValueError(f"expected {expected!s:.300}, found {found!s:.300}")
        return True

    wait_for(what, is_equal, seconds)


def run_tests(tests: Mapping[str, Test], jobs: int, alone: Collection[str] = ()) -> int:
    """Runs tests in parallel, prints their results in the format of `cargo test`, and returns an exit code.

    The tests that `alone` names run last, and one at a time.
    """

    def run_test(name: str) -> str:
        try:
            outcome, detail = "ok", tests[name]()
        except Skipped as reason:
            outcome, detail = "skipped", str(reason)
        except (AssertionError, OSError) as error:
            outcome, detail = "FAILED", str(error)
        except Exception:  # A broken test must not stop the others.
            outcome, detail = "FAILED", traceback.format_exc()

        line = f"SKIP {name}" if outcome == "skipped" else f"test {name} ... {outcome}"
        # A single write keeps the lines of different threads apart.
        print(f"{line}{f': {detail}' if detail else ''}\n", end="", flush=True)
        return outcome

    expect(tests, "no test was selected")
    with ThreadPoolExecutor(jobs) as pool:
        outcomes = list(pool.map(run_test, [name for name in tests if name not in alone]))
    outcomes += [run_test(name) for name in tests if name in alone]

    passed, failed = outcomes.count("ok"), outcomes.count("FAILED")
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed")
    return 1 if failed else 0
