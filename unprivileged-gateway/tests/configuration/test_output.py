"""Checks what the gateway prints about its token and its files."""

import os
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_for
from testkit.process import run
from testkit.programs import Gateway, write_json


def test_the_token_is_shown_only_on_a_terminal(bin_dir: Path, directory: Path) -> None:
    gateway = Gateway(bin_dir / "gateway", directory, local_view={})
    del gateway.config["http"]["auth"]
    with gateway.start():
        wait_for("the banner", lambda: "WAL" in gateway.stdout.read_text())
    token_file = directory / "data/token"
    token, said = token_file.read_text().strip(), gateway.stdout.read_text() + gateway.log.read_text()
    expect(token not in said and str(token_file) in said, said)

    screen, terminal = os.openpty()
    gateway.stdout = Path(os.ttyname(terminal))
    for variables, is_shown in (([], True), (["KUBERNETES_SERVICE_HOST=127.0.0.1"], False)):
        with gateway.start("env", "-i", *variables), open(screen, closefd=False) as lines:
            expect_equal("the token is shown", token in next(line for line in lines if "web UI" in line), is_shown)


def test_check_names_what_it_has_read(bin_dir: Path, directory: Path) -> None:
    write_json(directory / "gateway.yaml", {"send": {"loki": {"url": "http://127.0.0.1:1/loki/api/v1/push"}}})
    unnamed = run(bin_dir / "gateway", "check", "--offline", cwd=directory)
    expect("valid" not in unnamed.stdout and "./gateway.yaml was not read" in unnamed.stderr, unnamed.stdout)
    named = run(bin_dir / "gateway", "check", "--offline", "gateway.yaml", cwd=directory)
    expect(named.returncode != 0 and "`send.loki` needs a name" in named.stderr, named.stderr)
