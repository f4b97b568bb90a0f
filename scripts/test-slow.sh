#!/usr/bin/env bash
# `make test-slow [STEP=NAME]` runs the tests of CI that `make test` leaves out: the Rust tests with
# `#[ignore = "slow"]`, and those that need a browser, Helm or Nix. Each step installs its own tools.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
. "$ROOT/scripts/suites.sh"
cd "$ROOT" || exit 1

STEPS=(scenarios crates stacks chart flake endurance compatibility rules destinations archive brokers sources
    configuration web-ui)
TESTS=unprivileged-gateway/tests

# select_tests STEP: installs the step's tools, and adds its tests to `filters` for nextest or to `paths` for pytest.
select_tests() {
    case $1 in
    scenarios)
        need_tools_of_slow_tests
        need_python_sdk
        need npm npm "the JavaScript SDK"
        # Compiling Prometheus 3 takes minutes, so it is used only if an earlier run has compiled it.
        COMPILE=no provide BULKHEAD_PROMETHEUS_3 prometheus_3 prometheus
        filters+=("binary(e2e)")
        ;;
    crates)
        need_tools_of_slow_tests
        need_dotnet
        need /usr/aarch64-linux-gnu/lib/libc.so.6 libc6-arm64-cross "unwind rules of arm64"
        need ld.lld lld "test executables linked with lld"
        filters+=("not (binary(e2e) | binary(stacks))")
        ;;
    stacks) filters+=("binary(stacks)") ;;
    chart)
        need_chart_tools
        paths+=(helm/tests/rendered)
        ;;
    flake)
        need git git "listing the files of the flake"
        need systemd-analyze systemd "checking the units"
        paths+=(nix/tests/test_evaluation.py)
        ;;
    endurance)
        need mkfs.ext4 e2fsprogs "the small disk of the test of endurance"
        paths+=("$TESTS/endurance")
        ;;
    compatibility)
        need zstd zstd "unpacking storage directories"
        need openssl openssl "the tests' certificates"
        provide BULKHEAD_LIBFAKETIME unpacked libfaketime "usr/lib/$(uname -m)-linux-gnu/faketime/libfaketimeMT.so.1"
        paths+=("$TESTS"/contract/test_{interface,storage}.py)
        ;;
    archive)
        need_archive_tools
        paths+=("$TESTS/archive")
        ;;
    brokers)
        need_python "$TESTS/brokers/requirements.txt" || fail "Kafka's client for Python cannot be installed"
        need_kafka
        # Compiling the Collector takes minutes, so it is used only if an earlier run has compiled it.
        COMPILE=no provide BULKHEAD_OTELCOL_KAFKA otelcol otelcol-kafka
        paths+=("$TESTS/brokers")
        ;;
    rules | destinations | sources | configuration)
        need openssl openssl "the tests' certificates"
        paths+=("$TESTS/$1")
        ;;
    esac
}

select_steps "$@"
prepare_suite ci
"$PYTHON" -c 'import sys; sys.exit(sys.version_info < (3, 15))' ||
    fail "the slow tests need Python 3.15: put python3.15 or micromamba on the PATH"
begin_steps test-slow
build_tests

filters=() paths=()
for name in "${SELECTED[@]}"; do select_tests "$name"; done
[ ${#filters[@]} -eq 0 ] || step Rust nextest slow --run-ignored=only "${filters[@]/#/--filterset=}"
# Most of these tests wait, so there are more workers than cores.
[ ${#paths[@]} -eq 0 ] || step Python pytest -n 5 "${paths[@]}"
[[ " ${SELECTED[*]} " != *" web-ui "* ]] || step "web UI" web_ui --short
end_steps
