# Makes the command lines of both programs.
{ lib, pkgs }:
let
  inherit (pkgs.stdenv) buildPlatform hostPlatform;
  emulator = lib.optionalString (!buildPlatform.canExecute hostPlatform) (
    "${hostPlatform.emulator pkgs.buildPackages} "
  );
in
{
  # Returns the command that runs a package's program while the system is built. A cross-compiled one is emulated.
  runAtBuild = package: emulator + lib.getExe package;

  # Returns the text that appends arguments to a command of a unit. systemd expands nothing in them.
  unitArguments = lib.concatMapStrings (it: " " + builtins.toJSON (lib.replaceStrings [ "%" "$" ] [ "%%" "$$" ] it));
}
