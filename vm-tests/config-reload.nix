# The configuration is reloaded under load without a restart, and an invalid file is not applied.
{
  name = "config-reload";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.gateway.settings.send.loki.logs.timeout = "31s";
  };
  testScript = builtins.readFile ./config-reload.py;
}
