# One image a program: the one that runs with privileges holds as little as possible. Streamed, so no archive is in the store.
{
  lib,
  dockerTools,
  bulkhead-gateway,
  bulkhead-probe,
}:
let
  image =
    package: user: contents:
    dockerTools.streamLayeredImage {
      name = package.pname;
      tag = package.version;
      inherit contents;
      config = {
        Entrypoint = [ (lib.getExe package) ];
        User = user;
        Labels = {
          "org.opencontainers.image.title" = package.pname;
          "org.opencontainers.image.description" = package.meta.description;
          "org.opencontainers.image.version" = package.version;
          "org.opencontainers.image.licenses" = "Apache-2.0";
        };
      };
    };
in
{
  gateway-image = image bulkhead-gateway "473:473" [
    dockerTools.caCertificates
    dockerTools.fakeNss
  ];
  # Kubernetes has no ambient capabilities: the probe starts as user 0 and becomes an unprivileged user before it does anything.
  probe-image = image bulkhead-probe "0:0" [ ];
}
