# A stub of testers.runNixOSTest that evaluates every node but does not boot it.
{ lib, pkgs }:
test:
let
  node =
    name: module:
    import ./eval-config.nix {
      inherit lib pkgs;
      modules = [
        module
        (
          { config, ... }:
          {
            networking.hostName = lib.mkDefault name;
            # The nodes of a NixOS test share its packages, so NixOS rejects a module that adds an overlay.
            assertions = [
              {
                assertion = config.nixpkgs.overlays == [ ];
                message = "nixpkgs.overlays is set to read-only in tests: import the module without its overlay";
              }
            ];
          }
        )
      ];
    };
  nodes = lib.mapAttrs (_: import ./export.nix { inherit lib; }) (lib.mapAttrs node test.nodes);
in
pkgs.runCommand "vm-test-run-${test.name}" {
  inherit (test) testScript;
  nodes = builtins.toJSON (lib.mapAttrs (_: n: n.description) nodes);
} "echo this stub does not boot the nodes >$out"
// { inherit nodes; inherit (test) testScript; }
