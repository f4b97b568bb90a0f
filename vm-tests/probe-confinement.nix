# Operations that the probe and the gateway must be denied, tried within their own confinement.
{
  name = "probe-confinement";
  nodes.machine = ./nodes/appliance.nix;
  testScript = builtins.readFile ./probe-confinement.py;
}
