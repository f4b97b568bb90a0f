# No line is lost when a log file is rotated while it is being read, even if the probe is killed.
{
  name = "log-rotation";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.probe.settings.logs.files.shop = [ "/var/log/shop.log*" ];
  };
  testScript = builtins.readFile ./log-rotation.py;
}
