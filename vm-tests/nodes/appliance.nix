# A probe and a gateway that send to mock backends on the same machine.
{
  imports = [
    ../../nixos-modules
    ./backends.nix
  ];
  services.bulkhead.enable = true;
}
