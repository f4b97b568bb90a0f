#!/usr/bin/env bash
# `make lint` runs the formatters' checks, the linters and the type checkers of all languages.
set -uo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/steps.sh"
cd "$ROOT" || exit 1
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR

shell_scripts() {
    need shellcheck shellcheck "linting scripts" || { echo "SKIP lint of shell scripts: no shellcheck" && return; }
    find . \( -name target -o -name node_modules \) -prune -o -name '*.sh' -print0 | xargs -0 shellcheck -x .ci/run
}

python_files() {
    local tools=$CARGO_TARGET_DIR/tools/lint sources
    python_tools "$tools" scripts/lint-requirements.txt || { echo "SKIP lint of Python: no ruff and mypy" && return; }
    "$tools/bin/ruff" check --no-cache . && "$tools/bin/ruff" format --no-cache --check . || return 1

    # OpenTelemetry's SDK is installed in another environment.
    for sources in scripts/{testkit,line_width.py,module_cycles.py,summary.py,sbom.py,notices.py} \
        unprivileged-gateway/tests/{real,contract,manual,rules,benches,endurance} \
        unprivileged-gateway/tests/{destinations,confirmations,operator_input,safeguards}.py \
        unprivileged-gateway/formats/metrics/tests/it \
        nix/tests/{build,sources,whole}.py helm/tests/cluster privileged-probe/tests/languages/bench.py; do
        MYPYPATH=scripts "$tools/bin/mypy" --strict --python-version 3.11 --ignore-missing-imports \
            --cache-dir "$tools/cache" "$sources" || return 1
    done
}

web_ui() {
    need_node || { echo "SKIP lint of the web UI: node and npm are missing" && return; }
    cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund --loglevel=error && npm run check
}

chart() {
    need_conda helm kubernetes-helm || { echo "SKIP lint of the chart: helm is missing" && return; }
    nix/check.sh chart helm/bulkhead
}

dependencies() {
    need_conda cargo-deny cargo-deny || { echo "SKIP lint of licences and sources: cargo-deny is missing" && return; }
    cargo-deny --locked --offline check licenses sources
}

workflows() {
    need_conda actionlint actionlint || { echo "SKIP lint of workflows: actionlint is missing" && return; }
    actionlint .github/workflows/*.yml
}

need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need python3 python3 "running the lints" || fail "python3 is missing: apt-get install python3"
need git git "listing the files to lint" || fail "git is missing: apt-get install git"
cargo fetch --locked --quiet || fail "the crates cannot be downloaded"

PLACES=2
begin_steps lint
enqueue "clippy" nix/check.sh lint
enqueue "rustfmt" nix/check.sh format
enqueue "width of lines" python3 -B scripts/line_width.py
enqueue "cycles between modules" python3 -B scripts/module_cycles.py
for architecture in x86_64 aarch64; do
    enqueue "BPF program for $architecture" "${CLANG:-clang}" -target bpf -mcpu=v3 -g -O2 -Wall -Werror \
        "-DARCH_$architecture" -c -o /dev/null ebpf/programs/cpu.bpf.c
done
enqueue "shell scripts" shell_scripts
enqueue "Python" python_files
enqueue "web UI" web_ui
enqueue "chart" chart
enqueue "workflows" workflows
enqueue "licences and sources" dependencies
enqueue "rustdoc" nix/check.sh docs
end_steps
