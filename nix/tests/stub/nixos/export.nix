# Describes a system by its unit files as NixOS writes them, other files, groups, sysctls, open ports and failed
# assertions.
{ lib }:
system:
let
  inherit (system) config;
  text = value: if value == true then "true" else if value == false then "false" else toString value;
  lines = attributes: lib.concatStrings (lib.concatLists (
    lib.mapAttrsToList (key: value: map (one: "${key}=${text one}\n") (lib.toList value)) attributes
  ));
  described = unit: "[Unit]\n" + lines (
    lib.filterAttrs (_: value: value != "") {
      Description = unit.description;
      After = toString unit.after;
      Before = toString unit.before;
      PartOf = toString unit.partOf;
      Requires = toString unit.requires;
      Wants = toString unit.wants;
    }
    // unit.unitConfig
  );
  # NixOS puts systemd's own tools on every service's path.
  environment = service:
    { PATH = lib.makeBinPath (service.path ++ [ config.systemd.package ]); } // service.environment;
  service = unit: described unit + "\n[Service]\n"
    + lib.concatStrings (
      lib.mapAttrsToList (key: value: "Environment=${builtins.toJSON "${key}=${value}"}\n") (environment unit)
    )
    + lines unit.serviceConfig;
  socket = unit: described unit + "\n[Socket]\n" + lines ({ ListenStream = unit.listenStreams; } // unit.socketConfig);
  named = suffix: lib.mapAttrs' (name: lib.nameValuePair "${name}.${suffix}");
  units = named "service" config.systemd.services // named "socket" config.systemd.sockets;

  description = {
    units = named "service" (lib.mapAttrs (_: service) config.systemd.services)
      // named "socket" (lib.mapAttrs (_: socket) config.systemd.sockets);
    wantedBy = lib.mapAttrs (_: unit: unit.wantedBy) units;
    etc = lib.mapAttrs (_: file: "${file.source}") config.environment.etc;
    groups = lib.attrNames config.users.groups;
    users = lib.mapAttrs (_: user: user.group) config.users.users;
    inherit (config.boot.kernel) sysctl;
    firewall = { inherit (config.networking.firewall) allowedTCPPorts allowedUDPPorts; };
    checks = map toString config.system.checks;
    packages = map toString config.environment.systemPackages;
    memory = config.virtualisation.memorySize or null;
    refused = map (a: a.message) (lib.filter (a: !a.assertion) config.assertions);
    inherit (config) warnings;
  };
in
{
  inherit description;
  # The derivations that the description refers to, which must be built.
  derivations = lib.attrNames (builtins.getContext (builtins.toJSON description));
}
