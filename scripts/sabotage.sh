#!/usr/bin/env bash
# Mutation testing: each patch removes one rule from the code, and the test for that rule must then fail.
#
#   scripts/sabotage.sh [PATCH...]        by default all patches in CRATE/tests/sabotage
#
# The patches are applied to a copy of the workspace under target/sabotage. Each names its test in its first line, as
# "test: NAME". A patch that does not apply or does not compile is reported as an error.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
base=${CARGO_TARGET_DIR:-$root/target}/sabotage
copy=$base/tree
export CARGO_TARGET_DIR=$base/build RUST_BACKTRACE=0
mkdir -p "$copy"
patches=("$@")
[ ${#patches[@]} -gt 0 ] || patches=("$root"/unprivileged-gateway/*/*/tests/sabotage/*.patch)
caught=0

fresh_copy() {
    rm -rf "$copy" && mkdir -p "$copy"
    # Only the files that git knows of are copied, which omits the builds.
    git -C "$root" ls-files -z --cached --others --exclude-standard |
        tar -C "$root" --null --ignore-failed-read -T - -cf - | tar -C "$copy" -xf -
}

for patch in "${patches[@]}"; do
    name=$(basename "$patch" .patch)
    crate=$(basename "$(cd "$(dirname "$patch")/../.." && pwd)")
    read -r _ test < <(head -n 1 "$patch")
    fresh_copy
    if ! patch -s -d "$copy" -p1 < "$patch"; then
        echo "BROKEN  $name: the patch does not apply"; continue
    fi
    if ! (cd "$copy" && cargo test -q -p "$crate" --test it --no-run) > "$base/$name.build" 2>&1; then
        echo "BROKEN  $name: does not compile, see $base/$name.build"; continue
    fi
    if (cd "$copy" && timeout 1200 cargo test -q -p "$crate" --test it "$test" -- --include-ignored) \
        > "$base/$name.log" 2>&1; then
        echo "MISSED  $name: $test still passes"; continue
    fi
    if ! grep -q "^test result: FAILED\|panicked at" "$base/$name.log"; then
        echo "BROKEN  $name: the test did not run, see $base/$name.log"; continue
    fi
    echo "caught  $name by $test: $(grep -m1 -A1 'panicked at' "$base/$name.log" | tail -1 | cut -c1-160)"
    caught=$((caught + 1))
done
echo "$caught passed, $((${#patches[@]} - caught)) failed"
[ "$caught" -eq ${#patches[@]} ]
