# A probe and a gateway that send to mock backends on the same machine.
{ bulkhead, ... }:
{
  imports = [
    bulkhead.nixosModules.default
    ./backends.nix
  ];
  services.bulkhead.enable = true;
}
