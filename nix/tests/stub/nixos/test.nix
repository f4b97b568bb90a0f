# A stub of testers.runNixOSTest that only describes the nodes, for `make vm`.
{ lib }:
{ imports, node, defaults, ... }:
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
        ./virtualisation/qemu-vm.nix
        { networking.hostName = lib.mkDefault name; }
      ];
    };
  nodes = lib.mapAttrs (_: import ./export.nix { inherit lib; }) (lib.mapAttrs evaluate test.nodes);
in
{ inherit nodes; }
