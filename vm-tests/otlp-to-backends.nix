# OTLP from another machine passes the firewall and reaches each signal's backend.
{
  name = "otlp-to-backends";
  nodes.gateway = {
    imports = [
      ./nodes/gateway.nix
      ./nodes/backends.nix
    ];
    services.bulkhead.gateway = {
      enable = true;
      openFirewall = true;
      settings.receive.otlp = {
        grpc = "0.0.0.0:4317";
        http = "0.0.0.0:4318";
        auth = "none";
      };
    };
  };
  nodes.shop =
    { pkgs, ... }:
    {
      environment.systemPackages = [ pkgs.curl ];
    };
  testScript = builtins.readFile ./otlp-to-backends.py;
}
