# A version of lib.nixosSystem that has only the options in ./options.nix.
{
  lib,
  modules,
  specialArgs ? { },
}:
lib.evalModules {
  class = "nixos";
  specialArgs = { modulesPath = toString ./.; } // specialArgs;
  modules = [ ./options.nix ./packages.nix ] ++ modules;
}
