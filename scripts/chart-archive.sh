#!/usr/bin/env bash
# `make chart-archive [TAG=v1.2.3]`: the chart as an archive in target/dist, after checking that all versions agree.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
[ "${1:-v$version}" = "v$version" ] || fail "the tag is $1 and Cargo.toml has $version: see docs/releasing.md"
for line in "version: $version" "appVersion: \"$version\""; do
    grep -qxF "$line" helm/bulkhead/Chart.yaml || fail "helm/bulkhead/Chart.yaml differs from Cargo.toml: write $line"
done
need_conda helm kubernetes-helm || fail "helm is missing: put it or micromamba on the PATH"
helm package helm/bulkhead --destination target/dist
