#!/usr/bin/env bash
# `make test` runs the tests that every change needs, and then lists those that were skipped, with the reasons. With
# `--all` (`make test-all`) it adds the slow ones, and those that need a container, a cluster or other projects'
# servers. Every step runs even if an earlier one has failed, so that one run shows all failures.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT" || exit 1
case ${1:-} in
"") all= ;;
--all) all=yes ;;
*) fail "unknown argument $1; the only option is --all" ;;
esac
need_build_tools
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
started=$(date +%s)
log=$scratch/log
: >"$scratch/failed"

# step NAME COMMAND...: runs COMMAND, and also writes its output to files for the summary.
step() {
    local name=$1 begin output
    shift
    output=$(mktemp -p "$scratch")
    say "$name"
    begin=$(date +%s)
    if "$@" 2>&1 | tee -a "$log" "$output"; then
        printf -- '-- %s: ok in %s s\n' "$name" "$(($(date +%s) - begin))"
    else
        printf -- '-- %s: FAILED after %s s\n' "$name" "$(($(date +%s) - begin))"
        echo "$name" >>"$scratch/failed"
        { say "the last lines of the failed step: $name" && tail -n 40 "$output"; } >>"$scratch/reasons" 2>&1
    fi
}

# in_background FUNCTION: runs FUNCTION, whose output join_background prints later so that it is not interleaved.
in_background() { (trap - INT; log=/dev/null "$1" >"$scratch/$1.out" 2>&1) & }

join_background() {
    wait
    cat "$scratch"/*.out | tee -a "$log"
    rm "$scratch"/*.out
}

cargo_test() { cargo test --locked --workspace --profile ci --no-fail-fast "$@"; }

# Each scenario gets a thread, because they limit their concurrency themselves. Waiting for a turn is no cause for
# alarm.
scenarios() { cargo_test --test e2e -- --test-threads 500 | sed -u '/has been running for over 60 seconds$/d'; }

# Runs every test program but the scenarios.
rust_tests() {
    local targets
    targets=$(cargo metadata --no-deps --format-version 1 | python3 -c 'import json, sys
print(*{"--" + t["kind"][0] + "=" + t["name"] for p in json.load(sys.stdin)["packages"]
    for t in p["targets"] if t["test"] and t["kind"] in (["test"], ["bin"]) and t["name"] != "e2e"})') || return 1
    # shellcheck disable=SC2086
    cargo_test --lib $targets
}

chart_lint() {
    need_conda helm kubernetes-helm || { echo "SKIP lint of the chart: helm is missing" && return 0; }
    nix/check.sh chart helm/bulkhead
}

ui_tests() {
    if ! need node nodejs "building and testing the web UI" || ! need npm npm "the web UI's packages"; then
        echo "SKIP web UI: node and npm are missing and could not be installed"
        return 0
    fi
    # The browser tests need a newer version than Debian 12 has.
    if ! node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)'; then
        need_conda node-20-or-newer nodejs || true
        PATH=$CARGO_TARGET_DIR/tools/nodejs/bin:$PATH
    fi
    need chromium chromium "the web UI's browser tests" || true
    (cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund --loglevel=error && npm run check &&
        npm test -- "$@")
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

sabotage() { need patch patch "the sabotage tests" && scripts/sabotage.sh; }

instructions() {
    need valgrind valgrind "counting instructions" || { echo "SKIP instructions: valgrind is missing" && return 0; }
    python3 -B unprivileged-gateway/tests/benches/instructions.py "$BULKHEAD_BIN_DIR"
}

need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need python3 python3 "third-party senders" || true
need_venv
need git git "listing the files to lint" || fail "git is missing: apt-get install git"
need ip iproute2 "network namespaces" || true
need npm npm "the JavaScript SDK and the web UI" || true
need_conda go go || true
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

# A test binary that hangs is killed and counted as failed. The slowest one takes 9 minutes on 2 cores.
host=$(rustc -vV | sed -n 's/^host: //p' | tr 'a-z-' 'A-Z_')
export "CARGO_TARGET_${host}_RUNNER=timeout --kill-after=10 1800"

# These steps have no deadlines, so they run at low priority next to the others.
static_checks() {
    renice -n 19 "$BASHPID" >/dev/null
    step "format" nix/check.sh format
    step "lint of scripts" scripts/lint.sh
    step "lint" nix/check.sh lint
    step "documentation of the crates" nix/check.sh docs
    step "chart" helm/tests/run.sh
    step "lint of the chart" chart_lint
    step "nix" nix_files
}

slow_static_checks() {
    renice -n 19 "$BASHPID" >/dev/null
    step "advisories" scripts/advisories.sh
    step "sabotage: the simulators fail when a rule is removed" sabotage
    step "instructions per record" instructions
    step "more seeds of the simulator" make simulate
}

beside_rust_tests() {
    step "compatibility" contract
    step "rules" python3 -B unprivileged-gateway/tests/rules "$BULKHEAD_BIN_DIR"
    [ -n "$all" ] || step "web UI" ui_tests --short
}

whole_web_ui() { step "web UI" ui_tests; }

installations() {
    step "packages" packages
    step "whole machine" smoke
    step "manual" manual
    step "differential test" differential
    step "real backends" scripts/real.sh --short
    step "alerts and dashboards" python3 -B helm/monitoring/check.py "${promtool:-}"
}

# Build the binaries together with the tests. `cargo build --bins` would select different features for a third of the
# dependencies, and compile them twice. Without `--tests`, cargo also links the examples, one of which counts the
# instructions.
if [ -n "$all" ]; then step "binaries" cargo_test --no-run; else step "binaries" cargo_test --no-run --tests; fi
export BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/ci
# Most tests wait for events, so more of them can run at once than there are cores.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}

in_background static_checks
step "scenarios" scenarios
in_background beside_rust_tests
step "tests" rust_tests
join_background

if [ -n "$all" ]; then
    # This step profiles busy programs, so nothing else may use the CPUs.
    step "languages" python3 -B privileged-probe/tests/languages/run.py "$BULKHEAD_BIN_DIR"
    # The web UI's tests use the SDKs that the scenarios have unpacked under target/tools.
    in_background whole_web_ui
    in_background slow_static_checks
    installations
    join_background
    step "builds in Nix" scripts/nix.sh
    # This step runs alone, because a control plane and two nodes would make other tests miss their deadlines.
    step "cluster" cluster
fi
mapfile -t failed <"$scratch/failed"

say "skipped tests"
grep -h '^ *SKIP ' "$log" | sed 's/^ *//' | sort -u || true
grep -q '^ *SKIP ' "$log" || echo "none"
[ -n "$all" ] || echo "\`make test-all\` adds the slow tests, and those on containers, clusters and real backends."
[ ${#failed[@]} -eq 0 ] || cat "$scratch/reasons"
say "$(($(date +%s) - started)) s in total"
passed=$(grep -hoE '^test result: .* ([0-9]+) passed' "$log" | grep -oE '[0-9]+ passed' |
    awk '{n += $1} END {print n + 0}')
broken=$(grep -hoE '[0-9]+ failed' "$log" | awk '{n += $1} END {print n + 0}')
for name in "${failed[@]:-}"; do [ -z "$name" ] || printf 'failed step: %s\n' "$name"; done
[ ${#failed[@]} -eq 0 ] || [ "$broken" -gt 0 ] || broken=${#failed[@]}
printf '%s passed, %s failed\n' "$passed" "$broken"
[ ${#failed[@]} -eq 0 ]
