# The virtual machine of `nix run`. Its disk is the file bulkhead.qcow2 in the current directory.
{ modulesPath, ... }:
{
  imports = [ "${modulesPath}/virtualisation/qemu-vm.nix" ];

  networking.hostName = "bulkhead";
  services.getty.autologinUser = "root";
  system.stateVersion = "26.11";

  virtualisation = {
    graphics = false;
    diskSize = 12 * 1024;
    forwardPorts = map (port: {
      host = { address = "127.0.0.1"; inherit port; };
      guest = { inherit port; };
    }) [ 4317 4318 12345 ];
  };

  # These listeners have no authentication, because they can be reached only through the host's loopback address.
  services.bulkhead.gateway = {
    openFirewall = true;
    settings.http = { listen = "0.0.0.0:12345"; auth = "none"; };
    settings.receive.otlp = { grpc = "0.0.0.0:4317"; http = "0.0.0.0:4318"; auth = "none"; };
  };
}
