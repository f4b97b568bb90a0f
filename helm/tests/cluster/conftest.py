"""The options that scripts/cluster.sh passes, the handling of Ctrl-C, and the table of missing and repeated records."""

import signal

import pytest

COLUMNS = "{:26}{:12}{:>8}{:>9}{:>10}{:>17}"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--kubeconfig", help="the file whose current context is the cluster under test")
    parser.addoption("--local-cluster", action="store_true", help="it is the cluster of helm/tests/local-cluster")
    parser.addoption("--cluster-results", default="target/cluster/results", help="the directory of the scenarios' logs")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "short: `--short` of scripts/cluster.sh selects it")
    config.addinivalue_line("markers", "by_name: scripts/cluster.sh runs it only if it is named")


def pytest_sessionstart(session: pytest.Session) -> None:
    """After Ctrl-C, xdist would kill its workers within seconds, while they still remove releases and namespaces."""

    def stop(*_: object) -> None:
        session.shouldstop = "the run was interrupted"
        if controller := session.config.pluginmanager.get_plugin("dsession"):
            controller.shouldstop = session.shouldstop
        else:
            raise KeyboardInterrupt

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = terminalreporter.getreports("passed") + terminalreporter.getreports("failed")
    if rows := [row for report in reports for name, row in report.user_properties if name == "row"]:
        terminalreporter.section("records")
        for row in [("scenario", "records", "sent", "missing", "repeated", "failed requests"), *rows]:
            terminalreporter.line(COLUMNS.format(*("" if cell is None else cell for cell in row)).rstrip())
