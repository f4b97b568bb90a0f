"""Writes numbered lines to its standard output and error until `POST /stop`. `GET /state` returns their number.

usage: writer.py SOURCE LINE_BYTES

Every hundredth line has 40 KB, which the container runtime splits into parts.
"""

import sys

from numbered import serve
from otlp import SECRET


def write(number: int) -> None:
    length = 40_000 if number % 100 == 99 else int(sys.argv[2])
    # The number comes last, so it is missing if the end of a long line is lost.
    line = f" {SECRET} record {sys.argv[1]} {number};".rjust(length, ".")
    print(line, file=sys.stderr if number % 7 == 0 else sys.stdout, flush=True)


serve(write)
