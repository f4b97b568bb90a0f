#!/usr/bin/env bash
# The commands of `nix flake check`. `make lint` runs the lints among them without Nix.
set -euo pipefail

# These crates have no runtime, network or clock, so their unit tests give the same result on every machine. The few
# tests that examine the machine are in modules named `this_machine`.
PURE_CRATES=(api bloom cluster ebpf-abi expression ipc logs metrics model pprof process retry sampling wal)

unit_tests() { cargo test --offline --lib --profile ci --no-fail-fast "$@" -- --include-ignored --skip this_machine; }

# section_size EXECUTABLE SECTION: prints the size of a section in bytes, or 0 if there is none.
section_size() {
    [[ $(readelf --sections --wide "$1") =~ "] $2 "\ *PROGBITS\ +[0-9a-f]+\ [0-9a-f]+\ ([0-9a-f]+) ]] || true
    echo $((16#${BASH_REMATCH[1]:-0}))
}

# is_ordered EXECUTABLE: returns whether used-functions.txt matches at least an eighth of the code. It matches about a
# fifth while it is current, and little more than the standard library once a compiler has changed the symbols.
is_ordered() {
    local used other
    used=$(section_size "$1" .text.used) other=$(section_size "$1" .text)
    echo "the used functions have $used bytes, and the others $other"
    ((used > 0 && used * 7 >= other))
}

# contents PROGRAM PACKAGE NOTICES
contents() {
    [[ $(readelf --notes "$2/bin/$1") == *"Build ID"* ]] || { echo "error: $1 has no build ID" >&2 && exit 1; }
    if [[ $1 == gateway ]] && ! is_ordered "$2/bin/$1"; then
        echo "error: too few functions of $1 are placed together; update used-functions.txt (see its build.rs)" >&2
        exit 1
    fi
    ls "$2"/share/man/man?/"$1".* "$2"/share/bash-completion/completions/"$1"*
    grep -m 1 '^serde .*: MIT OR Apache-2.0' "$3/usr/share/doc/bulkhead/NOTICES"
}

case $1 in
format) cargo fmt --all --check ;;
lint) cargo clippy --offline --workspace --all-targets --profile ci -- -D warnings ;;
tests)
    unit_tests --package privileged-probe parser::
    unit_tests "${PURE_CRATES[@]/#/--package=}"
    ;;
contents) contents "${@:2}" ;;
# With the examples, the dependencies have the same features as in the other checks, and need not be checked again.
docs)
    RUSTDOCFLAGS='-D warnings' cargo doc --offline --workspace --lib --examples --no-deps --document-private-items \
        --profile ci
    ;;
chart)
    helm lint --strict "$2"
    for values in "$2"/ci/*-values.yaml; do
        helm template bulkhead "$2" --values "$values" >/dev/null
    done
    ;;
*)
    echo "error: there is no check named $1; use format, lint, tests, contents, docs or chart" >&2
    exit 64
    ;;
esac
