#!/usr/bin/env bash
# Runs the chart's tests with Helm's library from PyPI, in a virtual environment under target/. `--update` (make chart)
# first regenerates values.schema.json, the table in the chart's README, and the golden files.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/../.." && pwd)
. "$ROOT/scripts/lib.sh"
skip() { printf 'SKIP helm: %s\n' "$*"; exit 0; }

need python3 python3 "testing the chart" || skip "python3 is missing"
tools=$(target_dir)/tools/chart
python_tools "$tools" "$ROOT/helm/tests/requirements.txt" ||
    skip "the packages of helm/tests/requirements.txt cannot be installed"

gateway=${BULKHEAD_BIN_DIR:-$(target_dir)/release}/gateway
if [ "${1:-}" = --update ]; then
    "$tools/bin/python" "$ROOT/helm/tests/generate.py"
else
    "$tools/bin/python" "$ROOT/helm/tests/generate.py" --check
fi
[ -x "$gateway" ] ||
    { printf 'SKIP helm: rendered configurations are not checked because %s is not built\n' "$gateway" && gateway=; }
need_conda helm kubernetes-helm || true
PYTHONPATH=$ROOT/scripts exec "$tools/bin/python" -B "$ROOT/helm/tests/check.py" "$gateway" "$@"
