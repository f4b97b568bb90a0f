# Collects this machine's CPU profiles, journal, pod logs and metrics, and receives OTLP on loopback.
{ pkgs, ... }:
{
  services.bulkhead.enable = true;
  # Building the gateway needs 4.1 GiB of memory. This slightly slower gateway can be built with 2 GiB.
  # services.bulkhead.gateway.package = pkgs.bulkhead-gateway-lean;

  services.bulkhead.gateway.settings = {
    # Joins stack traces, and reads the time, level and trace ID of each record.
    logs.parse = "auto";
    # Adds the states of systemd's units and of the clock's synchronisation to the machine's metrics.
    scrape.host = { systemd = true; timex = true; };
    # Shows the last minutes in the web UI.
    local_view = { };

    # No data leaves the machine until you add a destination.
    # send.loki.logs.url = "http://loki.example:3100/loki/api/v1/push";
    # send.remote_write.metrics.url = "http://prometheus.example:9090/api/v1/write";
    # send.pyroscope.profiles.url = "http://pyroscope.example:4040";
  };
}
