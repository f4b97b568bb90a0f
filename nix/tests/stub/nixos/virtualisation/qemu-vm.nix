# The options of a virtual machine. Building one builds the files of its units and of /etc, but nothing that can boot.
{ config, lib, pkgs, ... }:
let
  inherit (lib) mkOption types;
  inherit (import ../export.nix { inherit lib; } { inherit config; }) description;
in
{
  options.virtualisation = {
    memorySize = mkOption { type = types.ints.positive; default = 1024; };
    diskSize = mkOption { type = types.ints.positive; };
    graphics = mkOption { type = types.bool; };
    forwardPorts = mkOption { type = types.listOf types.attrs; };
  };
  options.system.build.vm = mkOption { type = types.package; };

  config.system.build.vm =
    assert lib.assertMsg (description.refused == [ ]) (toString description.refused);
    pkgs.writeText "vm.json" (builtins.toJSON description);
}
