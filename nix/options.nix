# Generates the option reference from the modules.
{
  lib,
  pkgs,
}:
let
  evaluated = lib.evalModules {
    modules = [
      ../nixos-modules
      # Only the declarations are read, so the rest of NixOS is not needed.
      { _module = { args = { inherit pkgs; }; check = false; }; }
    ];
  };
in
(pkgs.nixosOptionsDoc {
  options = { inherit (evaluated.options.services) bulkhead; };
}).optionsCommonMark
