#!/usr/bin/env bash
# `make test-all [STEP=NAME]` runs every check, one step at a time. Without STEP it omits the steps that have passed on
# this commit with the same uncommitted changes, so an interrupted run continues where it has stopped.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
. "$ROOT/scripts/suites.sh"
cd "$ROOT" || exit 1

SIMULATOR_PARTS=5 CLUSTER_PARTS=3
TESTS=unprivileged-gateway/tests
# This long test of the simulator has no seeds, so it has a step of its own.
TENANTS_TEST=of_5000_tenants_1000_fail
mapfile -t STEPS < <(
    printf '%s\n' lint test
    scripts/test-slow.sh --list
    printf '%s\n' alerts advisories packages manual instructions response-times helm-3 prometheus-3 differential \
        connections upgrade browser languages machine real sabotage edges weeks tenants
    seq -f simulator-%g "$SIMULATOR_PARTS"
    seq -f cluster-%g "$CLUSTER_PARTS"
    echo nix
)

# skip_if_unavailable NAME COMMAND...: runs a command whose exit code 69 means that this machine cannot run it.
skip_if_unavailable() {
    local code=0
    "${@:2}" || code=$?
    [ "$code" -eq 69 ] || return "$code"
    echo "SKIP $1: this machine cannot run it; the step's output has the reason"
}

# provide_or_skip VARIABLE COMMAND...: calls `provide`, and ends the step if the program cannot be had.
provide_or_skip() {
    provide "$@"
    [ -n "${!1:-}" ] || { echo "SKIP tests with $1: it is not set, and the program cannot be installed" && exit; }
}

# Checks the .deb of the programs, the SBOM, and the Dockerfile without building it.
packages() {
    need systemd-analyze systemd "checking the units" && need /bin/kill procps "checking the units" || return 1
    pytest -rP packaging || return 1
    echo "SKIP images: the Dockerfile was checked but not built; \`make images\` builds it"
}

# Runs the tutorial and the recipes as written, and checks the command reference and the manual's index.
manual() {
    need curl curl "following the tutorial"
    need openssl openssl "the recipes' certificates"
    need ip iproute2 "a network namespace"
    need_prometheus
    pytest -n 3 "$TESTS/manual"
}

instructions() {
    need valgrind valgrind "counting instructions" || { echo "SKIP instructions: valgrind is missing" && return; }
    cargo build --locked --workspace --profile ci --example transcode_bench && pytest -rP "$TESTS/benches"
}

# scenarios FILTER [OPTION...]: runs the quick and the slow scenarios that a filter of nextest selects.
scenarios() {
    need_tools_of_slow_tests
    nextest default --run-ignored=all --filterset="binary(e2e) & ($1)" "${@:2}"
}

# Runs the scenarios of the files that use Prometheus 3.
prometheus_3_scenarios() {
    local modules
    provide_or_skip BULKHEAD_PROMETHEUS_3 prometheus_3 prometheus
    modules=$(cd "$TESTS/e2e" && grep -rlw BULKHEAD_PROMETHEUS_3 | sed -E 's#(/|\.rs$).*##' | paste -sd'|')
    scenarios "test(/^($modules)::/)"
}

# Compares the gateway with Prometheus 3 on the same certificates, names, responses, metrics pages and OTLP requests.
differential() {
    provide_or_skip BULKHEAD_PROMETHEUS_3 prometheus_3 prometheus
    need openssl openssl "certificates of targets" && need ip iproute2 "a network namespace" || return 1
    pytest -rP "$TESTS/real/differential"
}

# Runs converted chains of components, and compares their records with those of the old programs or of their models.
connections() {
    provide_or_skip BULKHEAD_PROMETHEUS_3 prometheus_3 prometheus
    provide_or_skip BULKHEAD_OTELCOL_CONNECTIONS_BIN otelcol otelcol-connections
    need_journal_remote || return 1
    pytest -n 12 "$TESTS/real/connections"
}

# Replaces the programs of the last release with the current ones, under load.
upgrade() {
    need_release_programs ||
        { echo "SKIP upgrade: this clone lacks the last release; run \`git fetch --unshallow\`" && return; }
    pytest -rP -n 2 "$TESTS/contract/test_upgrade.py"
}

# Profiles a program in each language. The probe's user cannot enter a directory such as /root, so the test gets a copy
# of the .NET runtime from the target directory.
languages() {
    need /usr/sbin/nginx nginx-light "profiles of TLS"
    need /usr/bin/escript erlang-base "profiles of Erlang"
    need /usr/bin/javac default-jdk-headless "profiles of Java"
    need /usr/bin/php php-cli "profiles of PHP"
    need /usr/bin/ruby ruby "profiles of Ruby"
    need_node
    need_conda go go
    need_dotnet

    local dotnet=$CARGO_TARGET_DIR/tools/dotnet/lib/dotnet
    copy=$(mktemp -d -p /var/tmp) || return 1
    # A step runs in a subshell, which ends with it.
    trap 'rm -rf "$copy"' EXIT
    [ ! -d "$dotnet" ] || cp -r "$dotnet"/{dotnet,host,shared} "$copy"
    chmod -R a+rX "$copy"

    BULKHEAD_RUNTIMES=${BULKHEAD_RUNTIMES:-$copy} pytest -rP privileged-probe/tests/languages
}

# Tests the modules' units and the package on Debian in a container. `make vm` runs all scenarios in virtual machines.
machine() {
    scripts/vm.sh --light smoke first-boot late-containers reboot &&
        "$PYTHON" packaging/installed.py "$CARGO_TARGET_DIR/vm" \
            "$(unpacked prometheus-node-exporter usr/bin/prometheus-node-exporter)"
}

# seeds_of PART TOTAL: prints this part's share of the seeds.
seeds_of() { echo "$(($2 * ($1 - 1) / SIMULATOR_PARTS))..$(($2 * $1 / SIMULATOR_PARTS))"; }

# cluster PART: runs this part's share of the chart's scenarios on a local cluster, ignoring any in the environment.
cluster() {
    local names
    unset BULKHEAD_CLUSTER_KUBECONFIG KEEP
    mapfile -t names < <(scripts/cluster.sh --list | tr ' ' '\n' | sed -n "$1~${CLUSTER_PARTS}p")
    scripts/cluster.sh "${names[@]}"
}

run_check() {
    case $1 in
    lint | test | advisories | nix) "scripts/$1.sh" ;;
    alerts) need_prometheus && pytest helm/monitoring ;;
    sabotage) need patch patch "the sabotage tests" && scripts/sabotage.sh ;;
    tenants) cargo test --locked --profile simulator -p simulator -- --ignored "$TENANTS_TEST" ;;
    simulator-*)
        make simulate SEEDS="$(seeds_of "${1#*-}" 5000)" SAMPLING_SEEDS="$(seeds_of "${1#*-}" 500)" SKIP="$TENANTS_TEST"
        ;;
    *) build_programs ci gateway probe loadgen && run_check_of_programs "$1" ;;
    esac
}

run_check_of_programs() {
    case $1 in
    packages | manual | instructions | differential | connections | upgrade | languages) "$1" ;;
    response-times) BULKHEAD_ALONE=1 scenarios "test(::timed_)" --test-threads=1 ;;
    helm-3) provide_or_skip BULKHEAD_HELM_3 helm_3 && need_chart_tools && pytest -n 2 helm/tests/rendered ;;
    prometheus-3) prometheus_3_scenarios ;;
    browser) need_python_sdk; web_ui ;;
    machine) skip_if_unavailable "whole machine" machine ;;
    real) scripts/real.sh --short ;;
    archive) need_python "$TESTS/archive/clickhouse-requirements.txt" && scripts/test-slow.sh archive ;;
    brokers) provide BULKHEAD_OTELCOL_KAFKA otelcol otelcol-kafka; scripts/test-slow.sh brokers ;;
    edges) scripts/edges.sh ;;
    weeks) BULKHEAD_DAYS=28 BULKHEAD_BACKLOG_MINUTES=60 scripts/test-slow.sh endurance ;;
    cluster-*) skip_if_unavailable cluster cluster "${1#*-}" ;;
    *) scripts/test-slow.sh "$1" ;;
    esac
}

select_steps "$@"
prepare_suite ci
need git git "recording the steps that have passed"
results=$CARGO_TARGET_DIR/results/all
say "the output of each step goes to $results"
# A step may handle Ctrl-C itself, and bash would then begin the next one.
trap 'exit 130' INT

for name in "${SELECTED[@]}"; do
    if [ $# -eq 0 ] && has_passed "$name"; then
        printf '%-15s %s\n' "passed before" "$name"
    else
        recorded_step "$name" run_check "$name"
    fi
done
python3 -B scripts/summary.py "${SELECTED[@]/#/"$results"/}"
