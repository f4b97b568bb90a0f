{
  system ? builtins.currentSystem,
  overlays ? [ ],
  ...
}:
let
  lib = import ./lib;
  base = import ./pkgs.nix { inherit lib system; };
in
lib.fix' (lib.foldl' (package: overlay: lib.extends overlay package) base overlays)
