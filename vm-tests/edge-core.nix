# An edge gateway forwards all data to a core gateway over QUIC with mutual TLS.
let
  credential = name: "/run/credentials/bulkhead-gateway.service/${name}";
  gateway = name: {
    imports = [ ./nodes/gateway.nix ];
    services.bulkhead.gateway = {
      enable = true;
      openFirewall = true;
      # The test script creates these files.
      credentials = {
        ca = "/root/tls/ca.pem";
        certificate = "/root/tls/${name}.pem";
        key = "/root/tls/${name}.key";
      };
    };
  };
in
{
  name = "edge-core";
  nodes.core = {
    imports = [
      (gateway "core")
      ./nodes/backends.nix
    ];
    services.bulkhead.gateway.settings.receive.edge = {
      listen = "0.0.0.0:4319";
      tls = {
        cert_file = credential "certificate";
        key_file = credential "key";
        client_ca_file = credential "ca";
      };
    };
  };
  nodes.edge =
    { bulkhead, pkgs, ... }:
    {
      imports = [ (gateway "edge") ];
      environment.systemPackages = [
        bulkhead.packages.${pkgs.stdenv.hostPlatform.system}.loadgen
        pkgs.curl
      ];
      services.bulkhead.gateway.settings.send.edge.core = {
        endpoint = "core:4319";
        tls = {
          cert_file = credential "certificate";
          key_file = credential "key";
          ca_file = credential "ca";
        };
      };
    };
  testScript = builtins.readFile ./edge-core.py;
}
