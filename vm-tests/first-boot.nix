# The README's two lines give running services, their commands, and the logs of pods that start after the probe.
{
  name = "first-boot";
  nodes.machine =
    { bulkhead, ... }:
    {
      imports = [ bulkhead.nixosModules.default ];
      services.bulkhead.enable = true;
    };
  testScript = builtins.readFile ./first-boot.py;
}
