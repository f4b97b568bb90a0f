#!/usr/bin/env bash
# `make test` runs the tests that every change needs, and then lists those that were skipped, with the reasons. With
# `--all` (`make test-all`) it adds the slow ones, and those that need a container, a cluster or other projects'
# servers.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
cd "$ROOT" || exit 1
case ${1:-} in
"") all= ;;
--all) all=yes ;;
*) fail "unknown argument $1; the only option is --all" ;;
esac
need_build_tools
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR

# Builds the programs together with the tests, and lists each test program as its kind, name, directory and path.
# `cargo build --bins` would select other features for a third of the dependencies, and compile them twice. Without
# `--tests`, cargo also links the examples, one of which counts the instructions.
build() {
    local targets=(--tests)
    [ -z "$all" ] || targets=()
    cargo test --locked --workspace --profile ci --no-run "${targets[@]}" --message-format json-render-diagnostics |
        python3 -c 'import json, os, sys
for built in map(json.loads, sys.stdin):
    if built.get("executable") and built["profile"]["test"]:
        target, directory = built["target"], os.path.dirname(built["manifest_path"])
        print(target["kind"][0], target["name"], directory, built["executable"], sep="\t")' | sort >"$RESULTS/programs"
}

# test_program DIRECTORY PATH [ARGUMENT...]: runs a test program as cargo would, and kills it if it hangs. Rust's runner
# prints the time of each test only with an unstable option.
test_program() {
    cd "$1" || return 1
    RUSTC_BOOTSTRAP=1 timeout --kill-after=10 1800 "${@:2}" -Zunstable-options --report-time &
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

ui_tests() {
    need_node || { echo "SKIP web UI: node and npm are missing and could not be installed" && return 0; }
    need chromium chromium "the web UI's browser tests" || true
    (cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund --loglevel=error && npm test -- "$@")
}

# Checks the flake, the modules and the units.
nix_files() {
    need systemd-analyze systemd "checking the units" || true
    python3 -B nix/tests/run.py
}

# Checks the .deb of the binaries that were built above, the SBOM, and the Dockerfile without building it.
packages() {
    python3 packaging/check.py "$BULKHEAD_BIN_DIR" &&
        echo "SKIP images: the Dockerfile was checked but not built; \`make images\` builds it in about 15 minutes"
}

# Tests the modules' units and the package on Debian in a container. `make vm` runs all scenarios in virtual machines.
smoke() {
    local code=0
    scripts/vm.sh --light smoke first-boot late-containers &&
        python3 -B packaging/installed.py "$CARGO_TARGET_DIR/vm" || code=$?
    [ "$code" -ne 69 ] || echo "SKIP whole machine: this machine cannot run the container (see the reason above)"
    [ "$code" -eq 0 ] || [ "$code" -eq 69 ]
}

# Tests the chart on a local cluster, ignoring any cluster in the environment.
cluster() {
    local code=0
    env -u BULKHEAD_CLUSTER_KUBECONFIG -u KEEP scripts/cluster.sh || code=$?
    [ "$code" -ne 69 ] || echo "SKIP cluster: this machine cannot run a cluster (see the reason above)"
    [ "$code" -eq 0 ] || [ "$code" -eq 69 ]
}

# Checks compatibility with the commands, keys, routes, metrics and storage directories of earlier releases.
contract() {
    need zstd zstd "unpacking storage directories" && need openssl openssl "the storage tests' certificates" || return 1
    python3 -B unprivileged-gateway/tests/contract "$BULKHEAD_BIN_DIR"
}

# Compares the gateway with Prometheus 3 on the same certificates, names, responses, metrics pages and OTLP requests.
differential() {
    [ -n "${BULKHEAD_PROMETHEUS_3:-}" ] ||
        { echo "SKIP differential test: Prometheus 3 cannot be compiled here" && return 0; }
    need openssl openssl "certificates of targets" && need ip iproute2 "a network namespace" || return 1
    (cd unprivileged-gateway/tests/real &&
        python3 -B -m differential "$BULKHEAD_BIN_DIR/gateway" "$BULKHEAD_PROMETHEUS_3")
}

# Runs the tutorial and the recipes as written, and checks the command reference and the manual's index.
manual() {
    need curl curl "following the tutorial" || true
    need openssl openssl "the recipes' certificates" || true
    need ip iproute2 "a network namespace" || true
    python3 -B unprivileged-gateway/tests/manual "$BULKHEAD_BIN_DIR"
}

# Profiles a program in each language. The probe's user cannot enter a directory such as /root, so the test gets a copy
# of the .NET runtime from the target directory.
languages() {
    need /usr/sbin/nginx nginx-light "profiles of TLS" || true
    need /usr/bin/escript erlang-base "profiles of Erlang" || true
    need /usr/bin/javac default-jdk-headless "profiles of Java" || true
    need /usr/bin/php php-cli "profiles of PHP" || true
    need /usr/bin/ruby ruby "profiles of Ruby" || true

    local dotnet=$CARGO_TARGET_DIR/tools/dotnet/lib/dotnet
    copy=$(mktemp -d -p /var/tmp) || return 1
    # A step runs in a subshell, which ends with it.
    trap 'rm -rf "$copy"' EXIT
    [ ! -d "$dotnet" ] || cp -r "$dotnet"/{dotnet,host,shared} "$copy"
    chmod -R a+rX "$copy"

    BULKHEAD_RUNTIMES=${BULKHEAD_RUNTIMES:-$copy} python3 -B privileged-probe/tests/languages/run.py "$BULKHEAD_BIN_DIR"
}

sabotage() { need patch patch "the sabotage tests" && scripts/sabotage.sh; }

instructions() {
    need valgrind valgrind "counting instructions" || { echo "SKIP instructions: valgrind is missing" && return 0; }
    python3 -B unprivileged-gateway/tests/benches/instructions.py "$BULKHEAD_BIN_DIR"
}

if [ -n "$all" ]; then
    say "on two cores, all tests take several hours"
else
    say "on two cores, the tests take 10 to 20 minutes, and the first build adds 30 CPU-minutes or more"
fi
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need python3 python3 "running the tests" || fail "python3 is missing: apt-get install python3"
need_venv
need git git "listing the files of the flake" || fail "git is missing: apt-get install git"
need ip iproute2 "network namespaces" || true
need npm npm "the JavaScript SDK and the web UI" || true
need_conda go go || true
PATH=$PATH:$CARGO_TARGET_DIR/tools/dotnet/lib/dotnet
need_conda dotnet dotnet || true
need /usr/aarch64-linux-gnu/lib/libc.so.6 libc6-arm64-cross "unwind rules of arm64" || true
need strace strace "checking that fdatasync precedes the response" || true
need ld.lld lld "test executables linked with lld" || true

promtool=$(unpacked prometheus usr/bin/promtool) && export BULKHEAD_PROMTOOL=$promtool
prometheus=$(unpacked prometheus usr/bin/prometheus) && export BULKHEAD_PROMETHEUS=$prometheus
exporter=$(unpacked prometheus-node-exporter usr/bin/prometheus-node-exporter) &&
    export BULKHEAD_NODE_EXPORTER=$exporter
need_journal_remote || true
# Compiling Prometheus 3 takes minutes, so `make test` uses it only if an earlier run has compiled it.
prometheus3=$(COMPILE=${all:-no} prometheus_3 prometheus) && export BULKHEAD_PROMETHEUS_3=$prometheus3
[ -z "$all" ] || { helm3=$(helm_3) && export BULKHEAD_HELM_3=$helm3; }

export BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/ci
# Most tests wait for events, so more of them can run at once than there are cores.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}
# cargo sets the same default, from .cargo/config.toml.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
# The steps are started in order, this many at a time.
PLACES=3

begin_steps test
say "building"
build || fail "the tests cannot be built; the compiler's output is above"

say "unit tests, after $SECONDS s"
enqueue_programs '^(?!test\t)'
wait

say "other tests, after $SECONDS s"
# Each scenario gets a thread, because they limit their concurrency themselves.
BULKHEAD_ALONE=$all enqueue_programs '^test\te2e\t' --test-threads 500
[ -z "$all" ] || wait
PLACES=2
# The tests of these crates have no deadlines, so they can use the CPU time that the scenarios leave.
WITHOUT_DEADLINES='[^\t]*/(ipc|convert|membership|retry|wal|process|formats/[^\t/]*)\t'
NICE=19 enqueue_programs "^test\tit\t$WITHOUT_DEADLINES"
NICE=19 enqueue "chart" helm/tests/run.sh
NICE=19 enqueue "nix" nix_files
wait

PLACES=3
# The web UI's tests use the SDKs that the scenarios have unpacked under target/tools.
if [ -n "$all" ]; then enqueue "web UI" ui_tests; else enqueue "web UI" ui_tests --short; fi
enqueue_programs "^test\t(?!e2e\t|stacks\t|it\t$WITHOUT_DEADLINES)"
enqueue "compatibility" contract
enqueue "rules" python3 -B unprivileged-gateway/tests/rules "$BULKHEAD_BIN_DIR"
enqueue "kinds of destination" python3 -B unprivileged-gateway/tests/destinations.py "$BULKHEAD_BIN_DIR"
enqueue "runner of the tests" python3 -B scripts/test_steps.py
# These tests need samples of busy programs, so they start when the others have nearly finished.
enqueue_programs '^test\tstacks\t'
wait

if [ -n "$all" ]; then
    # This step profiles busy programs, so nothing else may use the CPUs.
    step "languages" languages
    PLACES=2
    NICE=19 enqueue "more seeds of the simulator" make simulate
    enqueue "packages" packages
    enqueue "whole machine" smoke
    enqueue "manual" manual
    enqueue "differential test" differential
    enqueue "real backends" scripts/real.sh --short
    enqueue "alerts and dashboards" python3 -B helm/monitoring/check.py "${promtool:-}"
    enqueue "advisories" scripts/advisories.sh
    enqueue "instructions per record" instructions
    NICE=19 enqueue "sabotage: the simulators fail when a rule is removed" sabotage
    wait
    # This step runs alone, because its gateways take both cores and several gigabytes of memory.
    step "200 edges" scripts/edges.sh
    step "builds in Nix" scripts/nix.sh
    # This step runs alone, because a control plane and two nodes would make other tests miss their deadlines.
    step "cluster" cluster
else
    echo "\`make test-all\` adds the limits on response times, the slow tests, and those on clusters and real backends."
fi
end_steps
