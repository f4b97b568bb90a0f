# The checks of `nix flake check`. The cargo checks use the same source and lock file as the packages.
# Their commands are in check.sh, so that `make test` can run them too.
{
  lib,
  pkgs,
}:
let
  cargo =
    name: tools:
    pkgs.bulkhead-probe.overrideAttrs (old: {
      pname = "bulkhead-${name}";
      nativeBuildInputs = old.nativeBuildInputs ++ tools;
      buildPhase = "bash nix/check.sh ${name}";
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
  format = cargo "format" [ pkgs.rustfmt ];
  lint = cargo "lint" [ pkgs.clippy ];
  tests = cargo "tests" [ ];
  docs = cargo "docs" [ ];
}
// scenarios
// {
  chart = pkgs.runCommand "bulkhead-chart" { nativeBuildInputs = [ pkgs.kubernetes-helm ]; } ''
    bash ${./check.sh} chart ${chart}
    touch $out
  '';
}
