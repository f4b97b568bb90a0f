# One image per program, so that the privileged one contains as little as possible. The images are streamed, which keeps
# their archives out of the store.
{ lib, pkgs }:
let
  inherit (pkgs) dockerTools systemd bulkhead-gateway bulkhead-probe bulkhead-loadgen;
  notices = import ./notices.nix { inherit lib pkgs; };
  image =
    package: config: layers:
    dockerTools.streamLayeredImage (layers // {
      name = package.pname;
      tag = package.version;
      contents = layers.contents or [ ] ++ [ (notices package) ];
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
        # A named volume that is mounted here inherits this owner.
        fakeRootCommands = "mkdir -p var/lib/bulkhead && chown 473:473 var/lib/bulkhead";
      };
  # Kubernetes has no ambient capabilities, so the probe starts as root and immediately switches to an unprivileged
  # user.
  probe-image = image bulkhead-probe { User = "0:0"; } { };
  loadgen-image = image bulkhead-loadgen { User = "473:473"; } { };
}
