# A version of lib.nixosSystem that has only the options in ./options.nix.
{
  lib,
  modules,
  pkgs ? null,
  ...
}:
lib.evalModules {
  class = "nixos";
  modules = [ ./options.nix ] ++ lib.optional (pkgs != null) { nixpkgs.pkgs = pkgs; } ++ modules;
}
