# A power cut loses nothing that was acknowledged.
{
  name = "power-cut";
  nodes.machine = ./nodes/appliance.nix;
  testScript = builtins.readFile ./power-cut.py;
}
