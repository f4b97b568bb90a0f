# With only `services.bulkhead.enable` and destinations, all four signals are delivered.
{
  name = "smoke";
  nodes.machine = ./nodes/appliance.nix;
  testScript = builtins.readFile ./smoke.py;
}
