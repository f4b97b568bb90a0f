# Mock backends on loopback, and the gateway's destinations for them. They count records, and inject faults on request
# at 127.0.0.1:9999.
{ bulkhead, lib, pkgs, ... }:
let
  inherit (bulkhead.packages.${pkgs.stdenv.hostPlatform.system}) loadgen;
in
{
  environment.systemPackages = [
    loadgen
    pkgs.curl
    pkgs.jq
  ];

  systemd.services.backends = {
    description = "Backends that count";
    wantedBy = [ "multi-user.target" ];
    # This lets a scenario keep them down across a reboot.
    unitConfig.ConditionPathExists = "!/root/backends-off";
    serviceConfig.ExecStart = lib.concatStringsSep " " [
      "${lib.getExe loadgen} sink"
      "--loki 127.0.0.1:3100"
      "--otlp-grpc 127.0.0.1:14317"
      "--remote-write 127.0.0.1:9090"
      "--pyroscope 127.0.0.1:4040"
      "--control 127.0.0.1:9999"
    ];
  };

  services.bulkhead.gateway.settings.send = {
    loki.logs.url = "http://127.0.0.1:3100/loki/api/v1/push";
    otlp.traces = {
      endpoint = "http://127.0.0.1:14317";
      signals = [ "traces" ];
    };
    remote_write.metrics.url = "http://127.0.0.1:9090/api/v1/write";
    pyroscope.profiles.url = "http://127.0.0.1:4040";
  };
}
