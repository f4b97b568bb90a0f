# The logs of containers are read if their runtime creates its directory after the probe has started.
{
  name = "late-containers";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.probe.settings.logs.containers = [ "/var/lib/docker/containers" ];
  };
  testScript = builtins.readFile ./late-containers.py;
}
