#!/usr/bin/env bash
# `make edges` tests one core with 200 edges through kills, bad links and outages. Arguments go to many_edges.py.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
# shellcheck disable=SC2119 # the lists are optional
need_python || fail "Python and the packages of scripts/requirements.txt cannot be installed"
need_programs
PYTHONPATH+=:$ROOT/unprivileged-gateway/tests exec "$PYTHON" -m benches.many_edges "$BULKHEAD_BIN_DIR" "$@"
