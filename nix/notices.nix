# The licences of a program and of the crates that are linked into it, at the path that they have in an image.
{ lib, pkgs }:
package:
import ./script.nix { inherit lib; } package {
  name = "${package.meta.mainProgram}-notices";
  purpose = "notices";
  tools = [ pkgs.python3 ];
  script = ''
    install -D -m 644 -t $out/usr/share/doc/bulkhead LICENSE
    python3 -B scripts/notices.py ${package.meta.mainProgram} >$out/usr/share/doc/bulkhead/NOTICES
  '';
}
