# One image a program: the one that runs with privileges holds as little as possible. Streamed, so no archive is in the store.
{
  lib,
  dockerTools,
  systemd,
  bulkhead-gateway,
  bulkhead-probe,
}:
let
  image =
    package: config: layers:
    dockerTools.streamLayeredImage (layers // {
      name = package.pname;
      tag = package.version;
      config = config // {
        Entrypoint = [ (lib.getExe package) ];
        Labels = {
          "org.opencontainers.image.title" = package.pname;
          "org.opencontainers.image.description" = package.meta.description;
          "org.opencontainers.image.version" = package.version;
          "org.opencontainers.image.licenses" = "Apache-2.0";
        };
      };
    });
in
{
  gateway-image =
    image bulkhead-gateway
      {
        User = "473:473";
        # `logs.journal` runs journalctl.
        Env = [ "STATE_DIRECTORY=/var/lib/bulkhead" "PATH=${lib.makeBinPath [ bulkhead-gateway systemd ]}" ];
      }
      {
        contents = [ dockerTools.caCertificates dockerTools.fakeNss ];
        # A named volume that is mounted here takes over the owner.
        fakeRootCommands = "mkdir -p var/lib/bulkhead && chown 473:473 var/lib/bulkhead";
      };
  # Kubernetes has no ambient capabilities: the probe starts as user 0 and becomes an unprivileged user before it does anything.
  probe-image = image bulkhead-probe { User = "0:0"; } { };
}
