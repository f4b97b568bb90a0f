"""Runs the measurement `work` or `standstill` with Loki. scripts/real.sh starts it."""

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from . import standstill, work
from .stage import installed

if not installed("loki"):
    sys.exit("BULKHEAD_LOKI_BIN is not set")
measure = {"work": work.main, "standstill": standstill.main}[sys.argv[1]]
with TemporaryDirectory(prefix="bulkhead-real-", dir="/var/tmp") as directory:
    measure(installed("loki")[0].path, Path(os.environ["BULKHEAD_BIN_DIR"], "gateway"), Path(directory), sys.argv[2:])
