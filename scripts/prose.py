#!/usr/bin/env python3
"""Checks the width of lines, and the words that docs/glossary.md replaces. Usage: prose.py [PATH...]

Words are checked in Markdown, comments and strings. Text between backticks is a name or a quotation, and is skipped.
Only phrases that cannot mean anything else are found, so a clean result does not replace reading.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

WIDTH = 120
LOG_DATA = r"(line|file|record|level|director|entr|message|stream|data|bod|format|reader|filter|source|pipeline|rotat)"

# The key is the first column of "Preferred words" in the glossary.
REPLACED = {
    "WAL": rf"the logs log|the log(?!\s+{LOG_DATA})",
    "web UI": r"the page(?!\s+(cache|size|table|fault))",
    "request, response": r"(un)?answer(s|ed|ing)?",
    "backlog": r"what waits",
    "retry": r"(try|tries|tried|trying) again",
    "maximum": r"(the )?most (bytes|records|series|requests|memory|lines|samples)(?= (that|of|in|a|per)\b)",
    "per second": r"(records|lines|bytes|samples|requests|spans|times|[KMG]i?B) a second",
    "CPU": r"processor (time|cores?)",
    "CA": r"(?<!certificate )(?<!URL's )authorit(y|ies)",
    "directory": r"(sub)?folders?",
    "skip, omit": r"(leave|leaves|leaving|left) out",
}
PHRASES = {
    word: re.compile(rf"(?<![\w$./:-])(?:{pattern})(?![\w/=(-]|\.\w)", re.IGNORECASE)
    for word, pattern in REPLACED.items()
}

# These strings are values of `probe doctor --json`, which stay for compatibility.
KEPT = {'"log folder"', '"state folder"'}

# These files are generated, or hold what other programs and earlier releases wrote.
EXEMPT = re.compile(r"/(dist|golden|contract/[0-9.]+)/|convert/tests/.*\.(report\.md|gateway\.yaml)$")

STRING = r'"(?:\\.|[^"\\])*"'
QUOTED = r"'(?:\\.|[^'\\\n])*'"
RAW_STRING = r'\bb?r(?P<hashes>#*)".*?"(?P=hashes)'
COMMENT = r"//[^\n]*(?:\n *//[^\n]*)*|/\*.*?\*/"
SCRIPT = rf"{COMMENT}|(?<=[(=,] )/(?:\\.|[^/\n])+/|(?<=\()/(?:\\.|[^/\n])+/|{STRING}|{QUOTED}|`(?:\\.|[^`\\])*`"
EVERYTHING = r".+"
PROSE = {
    ".rs": rf"{COMMENT}|{RAW_STRING}|'\\?.'|{STRING}",
    ".py": rf'#[^\n]*|""".*?"""|{STRING}|{QUOTED}',
    **dict.fromkeys([".c", ".h"], rf"{COMMENT}|{STRING}"),
    **dict.fromkeys([".ts", ".mjs"], SCRIPT),
    **dict.fromkeys([".sh", ".nix", ".toml"], rf"(?<!\S)#[^\n]*|{STRING}"),
    **dict.fromkeys([".md", ".yaml", ".yml", ".tpl"], EVERYTHING),
}


def blank(found: re.Match[str]) -> str:
    """Replaces a match with spaces, so that offsets and line numbers stay valid."""
    return re.sub(r"[^\n]", " ", found[0])


def replaced_words(text: str, suffix: str) -> Iterator[tuple[int, str]]:
    for token in re.finditer(PROSE[suffix], text, re.DOTALL):
        if " " not in token[0] or token[0] in KEPT:
            continue
        prose = re.sub(r"`[^`\n]*\n?[^`\n]*`|\{[\w.:?]*\}|\]\([^)]*\)", blank, " " + token[0][1:])
        prose = re.sub(r"\\?\n\s*(//[/!]?|#|\*)?", lambda found: " " * len(found[0]), prose)
        for word, phrase in PHRASES.items():
            for found in phrase.finditer(prose):
                yield text.count("\n", 0, token.start() + found.start()) + 1, f'"{found[0]}": write {word}'


def long_lines(text: str, suffix: str) -> Iterator[tuple[int, str]]:
    """Skips what cannot be wrapped: tables, program output, raw test data, YAML values and single long words."""
    if suffix == ".md":
        text = re.sub(r"(?ms)^ *```.*?^ *```|^( *\||    )[^\n]*", blank, text)
    elif suffix == ".rs":
        text = re.sub(PROSE[suffix], lambda t: t[0] if t["hashes"] is None else blank(t), text, flags=re.DOTALL)
    elif suffix in (".yaml", ".yml", ".tpl", ".toml"):
        text = re.sub(r"(?m)^(?! *#).*", blank, text)
    for number, line in enumerate(map(str.rstrip, text.split("\n")), 1):
        if len(line) > WIDTH and not re.search(r"\S{90}", line):
            yield number, f"the line has {len(line)} columns; the maximum is {WIDTH}"


def main() -> int:
    glossary = Path(__file__).parent.parent / "docs/glossary.md"
    words = glossary.read_text()
    problems = [f"{glossary}: no row for {word}" for word in REPLACED if f"| {word} |" not in words]
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *sys.argv[1:]]
    for path in map(Path, subprocess.check_output(listing, text=True).splitlines()):
        if path.suffix not in PROSE or EXEMPT.search(str(path)) or not path.is_file():
            continue
        text = path.read_text(errors="replace")
        found = list(long_lines(text, path.suffix))
        if not path.samefile(glossary) and not path.samefile(__file__):
            found += replaced_words(text, path.suffix)
        problems += [f"{path}:{number}: {problem}" for number, problem in sorted(found)]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
