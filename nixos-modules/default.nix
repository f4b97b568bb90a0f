# Imports both services and the option that enables them together.
{
  imports = [
    ./gateway.nix
    ./probe.nix
    ./appliance.nix
  ];
}
