# Provides a given `pkgs`. As in a NixOS test, a module that defines an overlay fails the evaluation.
pkgs:
{ config, lib, ... }:
{
  disabledModules = [ ./packages.nix ];
  options.nixpkgs.overlays = lib.mkOption { type = lib.types.unique { message = "pkgs is read-only"; } lib.types.raw; };
  config.nixpkgs.overlays = [ ];
  config._module.args.pkgs = builtins.seq config.nixpkgs.overlays pkgs;
}
