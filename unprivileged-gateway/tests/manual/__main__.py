"""Follows several guides and the recipes, and checks the command reference and the index of the manual.

Usage: PYTHONPATH=scripts python3 -B unprivileged-gateway/tests/manual BIN_DIR

BIN_DIR holds gateway, probe and loadgen. BULKHEAD_PROMETHEUS is the path of Debian's Prometheus, which the tutorial
needs. BULKHEAD_REGENERATE=1 rewrites docs/reference/commands.md. BULKHEAD_MANUAL_SECONDS is how long to wait for a
command's documented output. page.py describes how a page marks its files and commands, and output.py how
output is compared.
"""

import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import commands
import nixos_cluster
from backends import DELIVERY_CHECKS
from page import DOCS, Command, sections, steps
from shell import Shell, has_namespaces, with_logs
from testkit.checks import Failed, Test, run_tests

SIGNALS = ("logs", "metrics", "traces", "profiles")


def follow(text: str, programs: list[Path], then: Callable[[Shell], None] | None = None) -> None:
    found = list(steps(text))
    if not any(isinstance(step, Command) and step.output for step in found):
        raise Failed("there is no command with output to compare")
    # The gateway refuses storage on tmpfs, which /tmp often is.
    with tempfile.TemporaryDirectory(prefix="bulkhead-manual-", dir="/var/tmp") as home:
        with Shell(Path(home), programs) as shell, with_logs(Path(home)):
            for step in found:
                shell.follow(step)
            if then:
                then(shell)


def check_commands(bin_dir: Path) -> None:
    if os.environ.get("BULKHEAD_REGENERATE") == "1":
        commands.write(bin_dir)
    elif diff := commands.difference(bin_dir):
        raise Failed(f"docs/reference/commands.md is out of date; BULKHEAD_REGENERATE=1 rewrites it\n{diff}")


def check_index() -> None:
    def index_of(page: Path) -> Path:
        own = page.with_name("README.md")
        return own if own.exists() and own != page else DOCS / "README.md"

    def is_listed(page: Path) -> bool:
        index = index_of(page)
        return page == index or str(page.relative_to(index.parent)) in re.findall(r"\]\(([^)#]+)", index.read_text())

    if missing := [page for page in sorted(DOCS.rglob("*.md")) if not is_listed(page)]:
        raise Failed("\n".join(f"{index_of(page).relative_to(DOCS.parent)} lacks {page.name}" for page in missing))


def page_tests(bin_dir: Path) -> dict[str, Test]:
    """Returns the tests that run commands, and reports those that cannot run on this machine."""
    if missing := [tool for tool in ("curl", "ip", "openssl") if not shutil.which(tool)]:
        print(f"SKIP tutorial and recipes: {', '.join(missing)} cannot be found")
        return {}
    if not has_namespaces():
        print("SKIP tutorial and recipes: user, network and PID namespaces cannot be created")
        return {}
    tests: dict[str, Test] = {}
    if prometheus := os.environ.get("BULKHEAD_PROMETHEUS"):
        programs = [bin_dir, Path(prometheus).absolute().parent]
        tests["tutorial"] = partial(follow, (DOCS / "guides/tutorial.md").read_text(), programs)
    else:
        print("SKIP tutorial: BULKHEAD_PROMETHEUS does not name a Prometheus")
    edges = sections((DOCS / "guides/edge.md").read_text())
    tests["edges with an own CA"] = partial(follow, edges.pop("Using your own CA"), [bin_dir])
    tests["edges"] = partial(follow, "".join(edges.values()), [bin_dir])
    for guide in (*(f"collecting-{signal}" for signal in SIGNALS), "changing-records", "backends"):
        tests[guide] = partial(follow, (DOCS / f"guides/{guide}.md").read_text(), [bin_dir])
    tests["a cluster on NixOS"] = partial(nixos_cluster.follow_guide, bin_dir)
    recipes = sections((DOCS / "guides/recipes.md").read_text())
    # A renamed recipe leaves its delivery check without text, which then fails.
    for title in dict.fromkeys([*recipes, *DELIVERY_CHECKS]):
        tests[f"recipe: {title}"] = partial(follow, recipes.get(title, ""), [bin_dir], DELIVERY_CHECKS.get(title))
    return tests


def main() -> int:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    bin_dir = Path(sys.argv[1]).absolute()
    if missing := [name for name in ("gateway", "probe", "loadgen") if not (bin_dir / name).exists()]:
        sys.exit(f"{bin_dir} lacks {', '.join(missing)}")
    tests = page_tests(bin_dir)
    tests |= {"command reference": partial(check_commands, bin_dir), "index": check_index}
    return run_tests(tests, jobs=3)


if __name__ == "__main__":
    sys.exit(main())
