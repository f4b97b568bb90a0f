# A stub of testers.runNixOSTest that evaluates every node. Building it fails, because it cannot boot them.
{ lib, pkgs }:
{ imports, node, defaults, skipTypeCheck }:
let
  test = lib.mergeAttrsList (map import imports);
  evaluate =
    name: module:
    import ./eval-config.nix {
      inherit lib;
      inherit (node) specialArgs;
      modules = [
        module
        defaults
        (import ./read-only-packages.nix pkgs)
        ./virtualisation/qemu-vm.nix
        { networking.hostName = lib.mkDefault name; }
      ];
    };
  nodes = lib.mapAttrs (_: import ./export.nix { inherit lib; }) (lib.mapAttrs evaluate test.nodes);
in
pkgs.runCommand "vm-test-run-${test.name}" {
  inherit (test) testScript;
  nodes = builtins.toJSON (lib.mapAttrs (_: n: n.description) nodes);
} "echo this stub cannot boot the nodes: use make vm >&2; exit 1"
// { inherit nodes; }
