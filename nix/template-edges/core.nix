# The core receives the records of all boxes, and delivers them together with its own.
{
  services.bulkhead.enable = true;

  services.bulkhead.gateway = {
    # Opens the ports of `receive.edge`. The web UI and OTLP stay on loopback.
    openFirewall = true;

    settings = {
      receive.edge = {
        # Boxes join with a token. The core generates its secret in /var/lib/bulkhead/join.key, so back that file up.
        join = { };
        # Every record gets the verified name of its box as this label.
        name_label = "box";
        # Boxes whose network blocks UDP need a TCP port.
        # listen_tcp = "0.0.0.0:4319";
      };

      logs.parse = "auto";
      scrape.host = { systemd = true; timex = true; };
      # Shows the last minutes in the web UI.
      local_view = { };

      # No data leaves the core until you add a destination.
      # send.loki.logs.url = "http://loki.example:3100/loki/api/v1/push";
      # send.remote_write.metrics.url = "http://prometheus.example:9090/api/v1/write";
      # send.pyroscope.profiles.url = "http://pyroscope.example:4040";
    };
  };
}
