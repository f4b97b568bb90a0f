# The logs of containers are read if their runtime creates its directory after the probe has started.
{
  name = "late-containers";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    # The first directory is refused, which must not affect the second one.
    services.bulkhead.probe.settings.logs.containers = [ "/var/log" "/var/lib/docker/containers" ];
  };
  testScript = builtins.readFile ./late-containers.py;
}
