#!/usr/bin/env bash
# The commands of `nix flake check`. checks.nix runs them in Nix, and tests/sandbox.sh runs them without it.
set -euo pipefail

case $1 in
format) cargo fmt --all --check ;;
lint) cargo clippy --offline --workspace --all-targets --profile ci -- -D warnings ;;
# Only unit tests run here. The other tests need a network and other projects' programs, so `make test` runs them.
tests) cargo test --offline --workspace --lib --profile ci --no-fail-fast ;;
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
    echo "error: there is no check named $1; use format, lint, tests, docs or chart" >&2
    exit 64
    ;;
esac
