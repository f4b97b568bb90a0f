# The configuration is reloaded under load without a restart, an invalid file is not applied, and a change that needs
# a restart gets one.
{
  name = "config-reload";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.gateway.settings.send.loki.logs.timeout = "31s";
  };
  testScript = builtins.readFile ./config-reload.py;
}
