#!/usr/bin/env bash
# `make test-slow [STEP=NAME]` runs the tests of CI that `make test` leaves out: the Rust tests with
# `#[ignore = "slow"]`, and those that need a browser, Helm or Nix. Each step installs its own tools.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
. "$ROOT/scripts/suites.sh"
cd "$ROOT" || exit 1

STEPS=(scenarios chart flake crates web-ui endurance compatibility rules destinations confirmations operator_input
    safeguards stacks)
# `--ignored` would also select these, which `make simulate` and `make incidents` run.
LONG_TESTS=(of_5000_tenants_1000_fail a_thousand_incidents the_kinds_that_were_set_aside recordings::
    incidents_among_slow_tails few_healthy_quarter_hours)

scenarios() {
    need_tools_of_slow_tests
    need_python_sdk
    need npm npm "the JavaScript SDK"
    # Compiling Prometheus 3 takes minutes, so it is used only if an earlier run has compiled it.
    COMPILE=no provide BULKHEAD_PROMETHEUS_3 prometheus_3 prometheus
    enqueue_programs "$SCENARIOS" --test-threads "$SCENARIO_THREADS" --ignored
}

crates() {
    need_tools_of_slow_tests
    need_dotnet
    need /usr/aarch64-linux-gnu/lib/libc.so.6 libc6-arm64-cross "unwind rules of arm64"
    need ld.lld lld "test executables linked with lld"
    enqueue_programs "$CRATES" --ignored "${LONG_TESTS[@]/#/--skip=}"
}

# Checks the commands, keys, routes and metrics of the last release, and the storage directories of all releases.
compatibility() {
    need zstd zstd "unpacking storage directories" && need openssl openssl "the storage tests' certificates" || return 1
    provide BULKHEAD_LIBFAKETIME unpacked libfaketime "usr/lib/$(uname -m)-linux-gnu/faketime/libfaketimeMT.so.1"
    python3 -B unprivileged-gateway/tests/contract "$BULKHEAD_BIN_DIR" "^(?!.*$QUICK_ARCHIVE)"
}

# Checks the flake, the modules and the units.
flake() {
    need git git "listing the files of the flake" || return 1
    need systemd-analyze systemd "checking the units"
    python3 -B nix/tests/run.py
}

select_steps "$@"
prepare_suite ci
begin_steps "${RESULTS_NAME:-test-slow}"
build_tests

# The scenarios fill most of two cores, and most slow tests of the crates keep a CPU busy.
PLACES=2 RUST_TEST_THREADS=2
for name in "${SELECTED[@]}"; do
    case $name in
    scenarios | crates) "$name" ;;
    compatibility | flake) enqueue "$name" "$name" ;;
    # From here on, the steps mostly wait.
    web-ui) PLACES=3 && enqueue "$name" web_ui --short ;;
    rules) enqueue "$name" python3 -B unprivileged-gateway/tests/rules "$BULKHEAD_BIN_DIR" ;;
    destinations | confirmations | operator_input | safeguards)
        [ "$name" != safeguards ] || need openssl openssl "revoking certificates"
        enqueue "$name" python3 -B "unprivileged-gateway/tests/$name.py" "$BULKHEAD_BIN_DIR"
        ;;
    endurance) enqueue "$name" endurance --days 5 --backlog-minutes 5 ;;
    chart) enqueue "$name" helm/tests/run.sh ;;
    # These tests need samples of busy programs, so they run alone.
    stacks) wait && enqueue_programs "$STACKS" ;;
    esac
done
end_steps
