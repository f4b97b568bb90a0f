# A box collects its journal and metrics, and sends them to the core. It needs no open port.
{
  services.bulkhead.enable = true;
  # Remove these two lines to send CPU profiles too.
  services.bulkhead.probe.settings.cpu.enabled = false;
  services.bulkhead.gateway.settings.profiles.cpu = null;

  services.bulkhead.gateway.settings = {
    # Records may be this late, which saves writes to the flash and bytes on the link.
    node.max_delay = "10s";
    # After a boot with a wrong clock, records wait this long for it to be set, and then get their true times.
    node.wait_for_clock = "10m";
    storage.max = "1GiB";
    logs.parse = "auto";
    # Adds the states of systemd's units and of the clock's synchronisation to the machine's metrics.
    scrape.host = { systemd = true; timex = true; };

    send.edge.core = {
      # Write the address of the core here.
      endpoint = "core.example:4319";
      # These limit the backlog and the bytes in a second, and send new logs first after an outage.
      # at_most = "512MiB";
      # max_rate = "64KiB";
      # fresh_first = "30m";
    };
  };
}
