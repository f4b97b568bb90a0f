# The probe and the gateway are confined as their units specify.
{
  name = "probe-confinement";
  nodes.machine = ./nodes/appliance.nix;
  testScript = builtins.readFile ./probe-confinement.py;
}
