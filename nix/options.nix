# The page of options, from the modules themselves.
{
  lib,
  pkgs,
}:
let
  evaluated = lib.evalModules {
    modules = [
      ../nixos-modules
      # Only what they declare is requested, so nothing of NixOS is needed around them.
      { _module = { args = { inherit pkgs; }; check = false; }; }
    ];
  };
in
(pkgs.nixosOptionsDoc {
  options = { inherit (evaluated.options.services) bulkhead; };
}).optionsCommonMark
