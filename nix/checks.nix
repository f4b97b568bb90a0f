# What `nix flake check` proves. Whatever cargo does runs on the one source and the one lock file that the packages are built from.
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

  # Every file NAME.nix beside the README is a scenario.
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
  # Unit tests: scenarios with real processes want a network and third-party senders, and are `make test`'s.
  tests = cargo "tests" [ ] "cargo test --offline --workspace --lib --profile ci";
  docs = cargo "docs" [ ] "RUSTDOCFLAGS='-D warnings' cargo doc --offline --workspace --no-deps --document-private-items";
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
