#!/usr/bin/env bash
# Fails if a dependency has a known vulnerability. It uses the RustSec database in ADVISORY_DB if that is set, and the
# copy from an earlier run if it is offline.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
skip() { printf 'SKIP advisories: %s\n' "$*"; exit 0; }

is_current=true
database=${ADVISORY_DB:-$(target_dir)/tools/advisory-db}
if [ -z "${ADVISORY_DB:-}" ]; then
    rm -rf "$database.new"
    if timeout 60 git clone --quiet --depth 1 https://github.com/RustSec/advisory-db "$database.new" 2>/dev/null; then
        rm -rf "$database" && mv "$database.new" "$database"
    elif [ -d "$database" ]; then
        is_current=false
        echo "SKIP advisories after $(git -C "$database" log -1 --format=%cs): RustSec's database cannot be updated"
    else
        skip "RustSec's database cannot be fetched, and ADVISORY_DB is not set"
    fi
fi
need_conda cargo-audit cargo-audit || cargo install --locked --quiet cargo-audit ||
    skip "cargo-audit cannot be installed"
cargo audit --db "$database" --no-fetch --stale
if $is_current; then echo "1 passed, 0 failed"; fi
