#!/usr/bin/env bash
# Builds the gateway with full LTO and profile-guided optimisation, as TARGET_DIR/HOST/optimised/gateway. Arguments go
# to cargo. It needs two CPUs, and no network or privileges once the tools and the crates are present.
#
# An instrumented gateway runs the benchmark's smoke test, and its counters guide the second build. They differ a little
# between runs, so a build is reproducible only with the same profile.
#
#   PGO_PROFILE=FILE    use this profile, or create it if it does not exist
#   PGO_BIN_DIR=DIR     train with the loadgen and probe in this directory instead of building them
#   PYTHON=PROGRAM      train with this Python, which has the packages of scripts/requirements.txt, instead of
#                       installing them
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
work=$CARGO_TARGET_DIR/pgo
profile=${PGO_PROFILE:-$work/gateway.profdata}
LANES=saturation,50k,10k,pods,pods-small,pods-json,pods-spans,traces,gzip,zstd
LANES+=,records,syslog,push,where,ottl,spans,scrape,hop,search,archive-directory

# with_flags FLAG... -- COMMAND...: runs a command with these compiler flags added to the caller's.
with_flags() {
    local flags=()
    if [ -n "${CARGO_ENCODED_RUSTFLAGS:-}" ]; then
        flags=("$CARGO_ENCODED_RUSTFLAGS")
    else
        read -ra flags <<<"${RUSTFLAGS:-}"
    fi
    while [ "$1" != -- ]; do flags+=("$1") && shift; done
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && printf '%s' "${flags[*]}") "${@:2}"
}

# Prints the llvm-profdata of the compiler's LLVM. That of another version cannot read the counters.
merger() {
    local program
    for program in "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" llvm-profdata{"-$llvm",}; do
        [[ $("$program" merge --version 2>/dev/null) == *"version $llvm."* ]] && command -v "$program" && return 0
    done
    return 1
}

train() {
    local llvm_profdata programs=${PGO_BIN_DIR:-$CARGO_TARGET_DIR/$host/release}
    merger >/dev/null || rustup component add llvm-tools || true
    llvm_profdata=$(merger) || fail "llvm-profdata $llvm is missing: install rustup's llvm-tools, or llvm-$llvm"
    # shellcheck disable=SC2119 # the lists are optional
    [ -n "${PYTHON:-}" ] || need_python || fail "the packages of scripts/requirements.txt cannot be installed"
    if [ -z "${PGO_BIN_DIR:-}" ]; then
        need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
        # Naming the target keeps the caller's flags away from macros, which cannot be linked statically.
        cargo build --locked --target "$host" --release -p loadgen -p privileged-probe --bin loadgen --bin probe
    fi
    say "building the instrumented gateway"
    # The counters are already in the crates' code, so the last step is not worth optimising.
    with_flags "-Cprofile-generate=$work/raw" -- cargo rustc "$@" -- -Copt-level=0
    rm -rf "$work"
    install -D -t "$work/bin" "$CARGO_TARGET_DIR/$host/optimised/gateway" "$programs"/{loadgen,probe}
    say "training"
    env -i PATH="$PATH" PYTHONPATH="$PYTHONPATH:$ROOT/unprivileged-gateway/tests" \
        "$PYTHON" -B -m benches.bench --short --systems bulkhead --lanes "$LANES" \
        --bin-dir "$work/bin" >"$work/log" || fail "the training failed: $(grep invalid: "$work/log")"
    # Functions that never ran are omitted, so that they are optimised as usual and not as rarely used ones.
    mkdir -p "$(dirname "$profile")"
    "$llvm_profdata" merge --sparse --output "$profile" "$work/raw"
}

arguments=(--locked --target "$host" --profile optimised -p gateway --bin gateway "$@")
[ -e "${PGO_PROFILE:-}" ] || train "${arguments[@]}"
say "building the optimised gateway"
# The linker keeps the code that runs often together, which lowers both cache misses and resident memory. The counters
# of main.rs do not fit, because it was not optimised.
with_flags "-Cprofile-use=$profile" -Cllvm-args=-pgso-cold-code-only -Cllvm-args=-no-pgo-warn-mismatch \
    -Clink-arg=-Wl,-z,keep-text-section-prefix -- cargo build "${arguments[@]}"
