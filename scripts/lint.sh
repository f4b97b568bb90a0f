#!/usr/bin/env bash
# Lints prose, the structure of the Rust code, shell scripts, Python and workflows.
# Both `make lint` and `make test` run it.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"

python3 -B scripts/prose.py
python3 -B scripts/module_cycles.py
python3 -B scripts/plain_statements.py

need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
"${CLANG:-clang}" -target bpf -mcpu=v3 -g -O2 -Wall -Werror -c -o /dev/null ebpf/programs/cpu.bpf.c

if need shellcheck shellcheck "linting shell scripts"; then
    find . \( -name target -o -name node_modules \) -prune -o -name '*.sh' -print0 | xargs -0 shellcheck -x .ci/run
else
    echo "SKIP lint of shell scripts: shellcheck is missing"
fi

tools=$(target_dir)/tools/lint
if python_tools "$tools" scripts/lint-requirements.txt; then
    "$tools/bin/ruff" check --no-cache .
    "$tools/bin/ruff" format --no-cache --check --quiet .
    # OpenTelemetry's SDK is installed in another environment.
    for sources in scripts/{testkit,prose.py,module_cycles.py,plain_statements.py,sbom.py,notices.py} \
        unprivileged-gateway/{tests/{real,contract,manual,rules,benches},formats/metrics/tests/it} \
        nix/tests/{build,sources}.py helm/tests/cluster privileged-probe/tests/languages/bench.py; do
        MYPYPATH=scripts "$tools/bin/mypy" --strict --ignore-missing-imports --cache-dir "$tools/cache" "$sources"
    done
else
    echo "SKIP lint of Python: ruff and mypy cannot be installed"
fi

if need_conda actionlint actionlint; then
    actionlint .github/workflows/*.yml
else
    echo "SKIP lint of workflows: actionlint is missing"
fi
