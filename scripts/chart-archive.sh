#!/usr/bin/env bash
# `make chart-archive [TAG=v1.2.3]` checks that all versions agree, and packages the chart in target/dist.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
[ "${1:-v$version}" = "v$version" ] ||
    fail "the tag is $1, but Cargo.toml has $version: see docs/internals/publishing.md"
for line in "version: $version" "appVersion: \"$version\""; do
    grep -qxF "$line" helm/bulkhead/Chart.yaml || fail "helm/bulkhead/Chart.yaml differs from Cargo.toml: set $line"
done
need_conda helm kubernetes-helm || fail "helm is missing: put it or micromamba on the PATH"
helm package helm/bulkhead --destination target/dist
