# A whole node with one switch: the probe beside a gateway that collects all telemetry of this machine.
#
# Every value is a default. A section is taken out by setting it to null: `settings.logs.journal = null`.
{ config, lib, ... }:
let
  cfg = config.services.bulkhead;
  on = lib.mkDefault { };
in
{
  options.services.bulkhead.enable = lib.mkEnableOption ''
    Bulkhead on this machine: the probe and the gateway, with CPU profiles, the journal, log files and the metrics of the host.
    Without a destination in `services.bulkhead.gateway.settings.send` the last minutes are shown on the page and nothing leaves
    the machine'';

  config = lib.mkIf cfg.enable {
    services.bulkhead = {
      probe.enable = lib.mkDefault true;
      gateway = {
        enable = lib.mkDefault true;
        settings = {
          logs = {
            journal = on;
          }
          // lib.optionalAttrs cfg.probe.enable {
            pods = on;
            files = lib.mapAttrs (_: _: on) cfg.probe.settings.logs.files;
          };
          profiles = lib.mkIf cfg.probe.enable { cpu = on; };
          scrape.host = on;
          scrape.self = on;
        };
      };
    };
  };
}
