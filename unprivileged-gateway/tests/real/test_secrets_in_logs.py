"""Checks that the rules of docs/guides/redaction.md remove a password from what real programs print, and no more.

The programs are in `printers`. Each prints an object, a form and a connection string with a user, a city, and the
password in its argument. A line `--- FORM` precedes each text. Every text is sent as one OTLP record.
"""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from testkit.checks import expect, wait_equal
from testkit.process import output

from .records import Line, accept, logs
from .stage import Trial, scenario, tool

PRINTERS = Path(__file__).with_name("printers")
RULES = [
    {"name": "secrets", "signal": "logs", "redact": {"*password*": ".*"}},
    {"name": "urls", "signal": "logs", "redact": {"*": ["url_password"]}},
]
# No encoding changes these ends, so they also reveal a password that is escaped or replaced only in part.
ENDS = ("Zq7w", "Xk9v")
PASSWORDS = [middle.join(ENDS) for middle in ("", " ", "@#!$/")]
KEPT = ("alice", "vienna")
# No rule can find the password in these forms. The result lists them.
NAMELESS = {"go, struct %v"}

Command = list[object]


def python(_: Path) -> Command:
    return [tool("python3"), PRINTERS / "login.py"]


def node(_: Path) -> Command:
    return [tool("node"), PRINTERS / "login.mjs"]


def go(work: Path) -> Command:
    output(tool("go"), "build", "-o", "login", PRINTERS / "login.go", cwd=work)
    return [work / "login"]


def java(work: Path) -> Command:
    output(tool("javac"), "-d", work, PRINTERS / "Login.java")
    return [tool("java"), "-cp", work, "Login"]


def php(_: Path) -> Command:
    return [tool("php"), "-n", PRINTERS / "login.php"]


LANGUAGES: list[Callable[[Path], Command]] = [python, node, go, java, php]


def printed(language: str, command: Command) -> list[tuple[str, str]]:
    """Returns each form and its text, once for every password."""
    texts = []
    for password in PASSWORDS:
        parts = re.split(r"^--- (.*)\n", output(*command, password), flags=re.MULTILINE)[1:]
        expect(parts, f"{language} printed nothing")
        texts += [(f"{language}, {form}", text.strip()) for form, text in zip(parts[::2], parts[1::2], strict=True)]
    for form, text in texts:
        expect(all(word in text for word in ENDS + KEPT), f"{form} lacks a part of the login: {text!r}")
    return texts


def mistake(sent: str, received: str) -> str:
    if any(end in received for end in ENDS):
        return "the password arrives"
    if lost := [word for word in KEPT if received.count(word) < sent.count(word)]:
        return f"{' and '.join(lost)} is lost"
    return ""


@scenario("python")
def test_secrets_in_logs(trial: Trial) -> None:
    trial.directory.mkdir(parents=True, exist_ok=True)
    texts: list[tuple[str, str]] = []
    for language in LANGUAGES:
        try:
            texts += printed(language.__name__, language(trial.directory))
        except pytest.skip.Exception as reason:
            print(f"SKIP secrets in logs, {language.__name__}: {reason}")

    receiver = trial.recorder()
    gateway = trial.gateway(receiver.send, process=RULES)
    lines = [Line(text, attributes={"number": str(number)}) for number, (_, text) in enumerate(texts)]
    accept(gateway, "logs", logs("shop", lines))
    wait_equal("all records", lambda: len(receiver.entries), len(texts))

    wrong = []
    for entry in receiver.entries:
        form, text = texts[int(entry.metadata["number"])]
        if found := mistake(text, entry.text):
            report = f"{form}: {found}: {text!r} became {entry.text!r}"
            if form in NAMELESS:
                print(f"LIMIT {report}")
            else:
                wrong.append(report)
    print(f"{len(texts)} texts in {len(dict(texts))} forms")
    expect(not wrong, "\n    ".join([f"{len(wrong)} texts are redacted wrongly", *wrong]))
