# Returns the programs' source, together with the files of the list `purpose` in source.toml.
{
  lib,
  purpose ? "programs",
}:
let
  inherit (lib) fileset;
  lists = lib.importTOML ./source.toml;
  paths = map (lib.path.append ../.);
in
fileset.toSource {
  root = ../.;
  fileset = fileset.difference (fileset.unions (paths (lists.programs ++ lists.${purpose}))) (
    fileset.unions (map fileset.maybeMissing (paths lists.excluded))
  );
}
