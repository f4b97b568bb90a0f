"""Compares the output in the manual with the real one, ignoring the parts that differ between runs.

Times, tokens, node IDs, versions, host names and the alignment of columns are ignored. A measured number only has
to agree in whether it is zero. A line `...` in the manual stands for any number of lines. All else must be equal.
"""

import re

VARIABLE = [
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r"\b\d\d:\d\d(:\d\d)?Z", "TIME"),
    (r"token=[0-9a-f]{48}", "token=TOKEN"),
    (r"node [0-9a-f]{32}", "node ID"),
    (r" up \d+(\.\d)? ms ", " up RTT "),
    (r"^gateway \d+\.\d+\.\d+", "gateway VERSION"),
    (r"^\S+, version \S+,", "HOST, version VERSION,"),
    (r" ok \d+ s ago \d+ s [\d.]+ \w*B [+-]\d+ s \d+\.\d+\.\d+$", " ok FIGURES"),
]
MEASURING_COMMAND = re.compile(r"gateway (top|wal stats)|/api/v1/query")
# The lookarounds exclude addresses, ports and digits within names.
QUANTITY = re.compile(r"(?<![\w.:])\d+(?:,\d{3})*(?:\.\d+)?(?![\w.:])(?: (?:[KMG]i)?B\b| (?:ms|s|min)\b)?")


def stable_lines(command: str, output: str) -> list[str]:
    lines = [" ".join(line.split()) for line in output.splitlines() if line.strip()]
    for pattern, replacement in VARIABLE:
        lines = [re.sub(pattern, replacement, line) for line in lines]
    if MEASURING_COMMAND.search(command):
        return [QUANTITY.sub(lambda found: "N" if re.search("[1-9]", found[0]) else "0", line) for line in lines]
    if command.startswith("gateway services"):
        # The rates, their order and the examined traces depend on the second of the query. The main lines do not.
        causes = [line for line in lines if re.match(r"100 % .*(KeyError|number of calls.*SELECT)", line)]
        causes = [re.sub(r"in (\d+) of \1 failed", "in all failed", line) for line in causes]
        return lines[:1] + sorted(line.split()[0] for line in lines if re.match(r"\S+ [\d.]+ .* ms ", line)) + causes
    return lines


def matches(command: str, documented: str, real: str) -> bool:
    lines = stable_lines(command, documented)
    pattern = "".join(r"(?:.*\n)*" if line == "..." else re.escape(line + "\n") for line in lines)
    return re.fullmatch(pattern, "".join(line + "\n" for line in stable_lines(command, real))) is not None
