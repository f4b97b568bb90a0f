# The checks of `nix flake check`. The cargo checks use the same source and lock file as the packages.
{
  lib,
  pkgs,
}:
let
  cargo =
    name: tools: command:
    pkgs.bulkhead-probe.overrideAttrs (old: {
      pname = "bulkhead-${name}";
      nativeBuildInputs = old.nativeBuildInputs ++ tools;
      buildPhase = command;
      installPhase = "mkdir $out";
      dontFixup = true;
    });

  # Each .nix file in vm-tests is a scenario.
  scenarios = lib.mapAttrs' (file: _: {
    name = "vm-${lib.removeSuffix ".nix" file}";
    value = pkgs.testers.runNixOSTest (import (../vm-tests + "/${file}"));
  }) (lib.filterAttrs (file: _: lib.hasSuffix ".nix" file) (builtins.readDir ../vm-tests));

  chart = ../helm/bulkhead;
in
{
  inherit (pkgs) bulkhead-gateway bulkhead-probe bulkhead-loadgen;
  format = cargo "format" [ pkgs.rustfmt ] "cargo fmt --all --check";
  lint = cargo "lint" [ pkgs.clippy ] "cargo clippy --offline --workspace --all-targets --profile ci -- -D warnings";
  # Only unit tests run here. The end-to-end tests need a network and third-party senders, so `make test` runs them.
  tests = cargo "tests" [ ] "cargo test --offline --workspace --lib --profile ci";
  docs =
    cargo "docs" [ ]
      "RUSTDOCFLAGS='-D warnings' cargo doc --offline --workspace --no-deps --document-private-items";
}
// scenarios
// {
  chart = pkgs.runCommand "bulkhead-chart" { nativeBuildInputs = [ pkgs.kubernetes-helm ]; } ''
    helm lint --strict ${chart}
    for values in ${chart}/ci/*-values.yaml; do
      helm template bulkhead ${chart} --values "$values" >/dev/null
    done
    touch $out
  '';
}
