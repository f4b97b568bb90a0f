# Runs a script instead of a package's build, with the same compiler and crates. It may write files to `$out`.
{ lib }:
package:
{
  name,
  # The list in source.toml with the further files that the script reads.
  purpose,
  tools ? [ ],
  script,
}:
package.overrideAttrs (old: {
  pname = "bulkhead-${name}";
  src = import ./source.nix { inherit lib purpose; };
  nativeBuildInputs = old.nativeBuildInputs ++ tools;
  # Tests must also pass where the linker writes no build ID.
  env = removeAttrs old.env [ "NIX_SET_BUILD_ID" ];
  buildPhase = script;
  installPhase = "mkdir -p $out";
  dontFixup = true;
})
