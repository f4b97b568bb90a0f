# Two reboots lose and repeat no record of any source, including those that are written during a shutdown.
{
  name = "reboot";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    services.bulkhead.probe.settings.logs.files.shop = [ "/var/log/shop.log" ];
    services.bulkhead.gateway.settings.receive = {
      syslog.devices.tcp = "127.0.0.1:1514";
      loki = { };
    };
  };
  testScript = builtins.readFile ./reboot.py;
}
