# What the suites share: their tools, the build of the Rust tests, and running each test program as a step of steps.sh.
# shellcheck shell=bash disable=SC2034 # the suites use the constants

# These patterns select lines of the list that `list_programs` writes.
SCENARIOS='^test\te2e\t' STACKS='^test\tstacks\t' CRATES='^(?!test\t(e2e|stacks)\t)'
# Each scenario gets a thread, because they limit their concurrency themselves.
SCENARIO_THREADS=500
# `make test` opens this storage directory of each release.
QUICK_ARCHIVE=backlog-killed

# Most tests wait for events, so more of them can run at once than there are cores.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}
# cargo sets the same default, from .cargo/config.toml.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

# prepare_suite PROFILE: installs the compilers, and selects the build whose programs are tested.
prepare_suite() {
    TEST_PROFILE=$1
    need_build_tools
    need python3 python3 "running the tests" || fail "python3 is missing: apt-get install python3"
    if ! need_bpf_tools; then
        [ "$(id -u)" -ne 0 ] || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
        export BULKHEAD_WITHOUT_BPF=1
    fi
    CARGO_TARGET_DIR=$(target_dir)
    export CARGO_TARGET_DIR BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/$TEST_PROFILE
}

# Installs the small programs that the Rust tests of both suites use. A test that lacks one is skipped.
need_small_tools() {
    need ip iproute2 "network namespaces"
    need strace strace "checking that fdatasync precedes the response"
    need_venv
    need_journal_remote
}

need_prometheus() {
    provide BULKHEAD_PROMETHEUS unpacked prometheus usr/bin/prometheus
    provide BULKHEAD_PROMTOOL unpacked prometheus usr/bin/promtool
}

need_tools_of_slow_tests() {
    need_small_tools
    need_prometheus
    provide BULKHEAD_NODE_EXPORTER unpacked prometheus-node-exporter usr/bin/prometheus-node-exporter
    need_conda go go
}

# Reads cargo's messages, and prints the kind, name, directory and path of each test program.
list_programs() {
    python3 -c 'import json, os, sys
for built in map(json.loads, sys.stdin):
    if built.get("executable") and built["profile"]["test"]:
        target, directory = built["target"], os.path.dirname(built["manifest_path"])
        print(target["kind"][0], target["name"], directory, built["executable"], sep="\t")' | sort
}

build_tests() {
    say "building with the profile $TEST_PROFILE"
    cargo test --locked --workspace --profile "$TEST_PROFILE" --no-run --tests \
        --message-format json-render-diagnostics | list_programs >"$RESULTS/programs" ||
        fail "the tests cannot be built; the compiler's output is above"
    say "testing, after $SECONDS s"
    [ -z "${BULKHEAD_WITHOUT_BPF:-}" ] ||
        step "BPF program" echo "SKIP compiling the BPF program: it needs the packages clang and libbpf-dev"
}

# test_program DIRECTORY PATH [ARGUMENT...]: runs a test program as cargo would, and kills it if it hangs. Rust's runner
# prints the time of each test only with an unstable option.
test_program() {
    cd "$1" || return 1
    RUSTC_BOOTSTRAP=1 timeout --kill-after=10 3600 "${@:2}" -Zunstable-options --report-time &
    # `timeout` has a process group of its own, in order to stop the test's children too. Ctrl-C does not reach it.
    trap 'kill $!' INT TERM
    wait $!
}

# enqueue_programs PATTERN [ARGUMENT...]: enqueues the test programs whose line in the list matches.
enqueue_programs() {
    local kind name directory path lines line
    mapfile -t lines < <(grep -P "$1" "$RESULTS/programs")
    [ ${#lines[@]} -gt 0 ] || step "test programs" fail "no test program matches $1"
    for line in "${lines[@]}"; do
        IFS=$'\t' read -r kind name directory path <<<"$line"
        [ "$kind" = test ] || name="unit tests"
        enqueue "${directory##*/}, $name" test_program "$directory" "$path" "${@:2}"
    done
}

# web_ui [--short]: tests the web UI. With `--short`, the browser only opens each page.
# shellcheck disable=SC2120 # the option is optional
web_ui() {
    need_node || { echo "SKIP web UI: node and npm are missing and could not be installed" && return; }
    need chromium chromium "the web UI's browser tests"
    cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund --loglevel=error && npm test -- "$@"
}

# endurance [OPTION...]: runs a node, a box and its core for weeks of a fast clock.
# shellcheck disable=SC2120 # the options are optional
endurance() {
    need mkfs.ext4 e2fsprogs "the small disk of the test of endurance"
    python3 -B unprivileged-gateway/tests/endurance "$BULKHEAD_BIN_DIR" "$@"
}
