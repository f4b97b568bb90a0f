# Provides `pkgs` with the overlays that the modules have added.
{ config, lib, ... }:
{
  options.nixpkgs = {
    hostPlatform = lib.mkOption { default = "x86_64-linux"; };
    overlays = lib.mkOption { type = lib.types.listOf lib.types.raw; default = [ ]; };
  };
  config._module.args.pkgs = import ../. {
    system = config.nixpkgs.hostPlatform;
    inherit (config.nixpkgs) overlays;
  };
}
