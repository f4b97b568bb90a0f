# A log file that is renamed while it is read loses no line, whichever process dies meanwhile.
{
  name = "log-rotation";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.probe.settings.logs.files.shop = [ "/var/log/shop.log*" ];
  };
  testScript = builtins.readFile ./log-rotation.py;
}
