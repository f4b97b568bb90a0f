# Returns the compiler of a nixpkgs that builds Bulkhead, with its tools.
#
# The default compiler is preferred if it is new enough, because nixpkgs removes its sets of other versions.
pkgs:
let
  needed = (pkgs.lib.importTOML ../Cargo.toml).workspace.package.rust-version;
  chosen =
    if pkgs.lib.versionAtLeast (pkgs.rustc.version or needed) needed then
      pkgs
    else
      pkgs."rustPackages_${builtins.replaceStrings [ "." ] [ "_" ] needed}" or pkgs;
in
{
  inherit (chosen) clippy rustc rustfmt rustPlatform;
}
