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
    need_python scripts/lint-requirements.txt || { echo "SKIP lint of Python: no ruff and mypy" && return; }
    "$PYTHON" -m ruff check --no-cache . && "$PYTHON" -m ruff format --no-cache --check . || return 1
    "$PYTHON" -m mypy --cache-dir "$CARGO_TARGET_DIR/tools/mypy-cache"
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

begin_steps lint
step "clippy" nix/check.sh lint
step "rustfmt" nix/check.sh format
step "width of lines" python3 -B scripts/line_width.py
step "cycles between modules" python3 -B scripts/module_cycles.py
for architecture in x86_64 aarch64; do
    step "BPF program for $architecture" "${CLANG:-clang}" -target bpf -mcpu=v3 -g -O2 -Wall -Werror \
        "-DARCH_$architecture" -c -o /dev/null ebpf/programs/cpu.bpf.c
done
step "shell scripts" shell_scripts
step "Python" python_files
step "web UI" web_ui
step "chart" chart
step "workflows" workflows
step "licences and sources" dependencies
step "rustdoc" nix/check.sh docs
end_steps
