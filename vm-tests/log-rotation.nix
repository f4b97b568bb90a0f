# No line is lost when a log file is rotated while it is being read, even if the probe is killed.
{
  name = "log-rotation";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    users.groups = { web = { }; mail = { }; };
    services.bulkhead.probe = {
      extraGroups = [ "web" ];
      settings.logs.files.shop = [ "/var/log/shop.log*" "/var/log/web/*.log" "/var/log/mail/*.log" ];
    };
  };
  testScript = builtins.readFile ./log-rotation.py;
}
