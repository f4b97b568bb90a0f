# Three gateways share thirty targets; one loses its network and rejoins.
let
  # The names are sorted, because a test's nodes get their addresses in alphabetical order.
  names = [
    "one"
    "three"
    "two"
  ];
  member =
    number: name:
    { bulkhead, lib, pkgs, ... }:
    let
      inherit (bulkhead.packages.${pkgs.stdenv.hostPlatform.system}) loadgen;
    in
    {
      imports = [
        ./nodes/gateway.nix
        ./nodes/backends.nix
      ];
      environment.etc."cluster-key".text = "thirty targets, three members";
      # Every node serves all targets, so that each member can reach those that it owns.
      systemd.services.targets = {
        description = "Thirty scrape targets";
        wantedBy = [ "multi-user.target" ];
        serviceConfig.ExecStart = "${lib.getExe loadgen} targets --port 9100 --count 30 --series 5";
      };
      services.bulkhead.gateway = {
        enable = true;
        openClusterFirewall = true;
        credentials.cluster = "/etc/cluster-key";
        settings = {
          node.name = name;
          cluster = {
            join = names;
            # Each test machine has a second interface with the same address, which must not be advertised.
            advertise = "192.168.1.${toString number}";
            key_file = "/run/credentials/bulkhead-gateway.service/cluster";
          };
          scrape.static.farm = {
            interval = "5s";
            targets = map (i: "127.0.1.${toString i}:9100") (lib.range 1 30);
            # Without an `instance` of its own, a target on loopback would be scraped by every member.
            relabel = [ { source_labels = [ "__address__" ]; target_label = "instance"; } ];
          };
        };
      };
    };
in
{
  name = "three-node-cluster";
  nodes = builtins.listToAttrs (
    builtins.genList (
      i:
      let
        name = builtins.elemAt names i;
      in
      {
        inherit name;
        value = member (i + 1) name;
      }
    ) 3
  );
  testScript = builtins.readFile ./three-node-cluster.py;
}
