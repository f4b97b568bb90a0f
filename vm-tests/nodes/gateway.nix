# A gateway without a probe.
{ bulkhead, ... }:
{
  imports = [ bulkhead.nixosModules.gateway ];
}
