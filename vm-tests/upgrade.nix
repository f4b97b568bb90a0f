# The systemd unit delivers the whole backlog of a WAL that an earlier build left when it was killed.
# golden/README.md describes the stored directory.
{
  name = "upgrade";
  nodes.machine = {
    imports = [ ./nodes/appliance.nix ];
    environment.etc."golden/0.1.0-pre".text = builtins.readFile ./golden/0.1.0-pre.base64;
  };
  testScript = builtins.readFile ./upgrade.py;
}
