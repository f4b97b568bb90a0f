#!/usr/bin/env bash
# `make test` runs the quick tests, and then lists what it has skipped and left out. test-slow.sh runs the others.
# It shares its build with `make run` or, with PROFILE=ci, with `make test-slow`.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
. "$ROOT/scripts/suites.sh"
cd "$ROOT" || exit 1
[ "${1:-}" != --all ] || exec scripts/test-all.sh
[ $# -eq 0 ] || fail "unknown argument $1; only \`make test-slow\` and \`make test-all\` have steps"

stored_directories() {
    need zstd zstd "unpacking storage directories" || { echo "SKIP stored directories: zstd is missing" && return; }
    python3 -B unprivileged-gateway/tests/contract "$BULKHEAD_BIN_DIR" "$QUICK_ARCHIVE"
}

# Fails if `make run` would have to compile a crate again after the build of the tests.
one_build() {
    local output
    output=$(CARGO_TERM_COLOR=never build_programs "$TEST_PROFILE" gateway probe 2>&1) || fail "$output"
    ! grep Compiling <<<"$output" | grep -v ' testkit ' || fail "\`make run\` builds these crates in another way"
}

prepare_suite "${PROFILE:-quick}"
need git git "testing the runner of the tests" || fail "git is missing: apt-get install git"
need_small_tools

begin_steps test
# A scenario that lacks the SDK reports the reason itself.
need_python_sdk >/dev/null 2>&1 &
build_tests
wait
step "one build for both commands" one_build

PLACES=3
enqueue_programs "$SCENARIOS" --test-threads "$SCENARIO_THREADS"
enqueue_programs "$CRATES"
enqueue "stored directories of each release" stored_directories
enqueue "table of verified connections" env -C unprivileged-gateway/tests/real python3 -B -m connections --table
enqueue "runner of the tests" python3 -B scripts/test_steps.py

mapfile -t slow_steps < <(scripts/test-slow.sh --list)
end_steps --left-out "${slow_steps[@]}"
