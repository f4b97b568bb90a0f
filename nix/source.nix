# Exactly the files that the build reads, so that editing a chart, a module or an image causes no rebuild.
# `make test` runs the flake's checks on this set alone (tests/sandbox.sh), so keep one path on each line.
{ lib }:
lib.fileset.toSource {
  root = ../.;
  fileset = lib.fileset.unions [
    ../.cargo/config.toml
    ../clippy.toml
    ../rustfmt.toml
    ../Cargo.toml
    ../Cargo.lock
    ../ebpf
    ../ipc
    ../nix/check.sh
    ../privileged-probe
    ../scripts/lib.sh
    ../scripts/pgo.sh
    ../scripts/testkit
    ../unprivileged-gateway/admin
    ../unprivileged-gateway/api
    ../unprivileged-gateway/benches
    ../unprivileged-gateway/cluster
    ../unprivileged-gateway/component
    ../unprivileged-gateway/config
    ../unprivileged-gateway/convert
    ../unprivileged-gateway/deliver
    ../unprivileged-gateway/discovery
    ../unprivileged-gateway/bloom
    ../unprivileged-gateway/frames
    ../unprivileged-gateway/fuzz/bodies
    ../unprivileged-gateway/fuzz/seeds
    ../unprivileged-gateway/gateway
    ../unprivileged-gateway/loadgen
    ../unprivileged-gateway/logs
    ../unprivileged-gateway/metrics
    ../unprivileged-gateway/model
    ../unprivileged-gateway/net
    ../unprivileged-gateway/otlp-types
    ../unprivileged-gateway/peers
    ../unprivileged-gateway/pods
    ../unprivileged-gateway/pprof
    ../unprivileged-gateway/expression
    ../unprivileged-gateway/process
    ../unprivileged-gateway/receive
    ../unprivileged-gateway/render
    ../unprivileged-gateway/retry
    ../unprivileged-gateway/sampling
    ../unprivileged-gateway/scrape
    ../unprivileged-gateway/store
    ../unprivileged-gateway/telemetry
    ../unprivileged-gateway/tests
    ../unprivileged-gateway/view
    ../unprivileged-gateway/wal
    # The web UI's build is committed, so Nix does not need Node.
    ../unprivileged-gateway/ui/dist
    # Unit tests compare these with the program.
    ../docs/config.schema.json
    ../docs/examples
    ../docs/guides/converting.md
    ../docs/guides/redaction.md
    ../docs/openapi.json
    ../docs/reference/conditions.md
    ../docs/reference/configuration-destinations.md
    ../docs/reference/configuration-process.md
    ../docs/reference/configuration-sources.md
    ../docs/reference/configuration.md
    ../docs/reference/log-records.md
    ../docs/reference/metrics.md
  ];
}
