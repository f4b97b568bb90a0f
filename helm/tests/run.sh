#!/usr/bin/env bash
# `make chart` regenerates values.schema.json, the table in the chart's README, and the golden files.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/../.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
[ "$*" = --update ] || fail "usage: $0 --update; \`make test-slow STEP=chart\` runs the tests"

need_python helm/tests/requirements.txt || fail "the packages of helm/tests/requirements.txt cannot be installed"
BULKHEAD_REGENERATE=1 exec "$PYTHON" -m pytest -q helm/tests/rendered/test_generated.py
