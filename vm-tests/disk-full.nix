# On a full disk, senders are refused and acknowledged data is kept. The gateway recovers when space is freed.
{
  name = "disk-full";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.gateway.settings.storage.max = "256MiB";
  };
  testScript = builtins.readFile ./disk-full.py;
}
