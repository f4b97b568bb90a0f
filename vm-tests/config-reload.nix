# Another configuration while records come in: the same process continues, and a file with mistakes changes nothing.
{
  name = "config-reload";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.gateway.settings.send.loki.logs.timeout = "31s";
  };
  testScript = builtins.readFile ./config-reload.py;
}
