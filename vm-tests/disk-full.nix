# On a full disk senders are refused and keep their data; what was acknowledged before is kept, and with space again the work continues.
{
  name = "disk-full";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.gateway.settings.storage.max = "256MiB";
  };
  testScript = builtins.readFile ./disk-full.py;
}
