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

python_tests() {
    need zstd zstd "unpacking storage directories"
    pytest -n 4 scripts unprivileged-gateway/tests/{contract/test_storage.py,real/connections} \
        -k 'test_steps or backlog-killed or test_table'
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
step Rust nextest default
step Python python_tests

say "\`make test-slow\` runs the slow tests, which nextest has called skipped, and those that need further tools"
end_steps
