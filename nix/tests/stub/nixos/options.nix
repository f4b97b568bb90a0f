# The NixOS options that the modules and scenarios set, with their types and merge rules. Setting any other is an error.
{
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  option = type: default: mkOption { inherit type default; };
  units = option (types.listOf (types.strMatching "[a-zA-Z0-9@%:_.-]+[.](service|socket|target|mount|slice)")) [ ];

  # Lists are repeated directives and are concatenated. Other values must be equal. The two kinds cannot be mixed.
  directive = lib.mkOptionType {
    name = "systemd option";
    merge =
      place: definitions:
      let
        left = lib.filterOverrides definitions;
        lists = lib.filter (definition: lib.isList definition.value) left;
      in
      if lists == [ ] then
        lib.mergeEqualOption place left
      else if lib.length lists == lib.length left then
        lib.concatMap (definition: definition.value) left
      else
        throw "${lib.showOption place}: lists and single values cannot be mixed";
  };
  section = option (types.attrsOf directive) { };

  unit = {
    description = option types.singleLineStr "";
    after = units;
    before = units;
    partOf = units;
    requires = units;
    wants = units;
    wantedBy = units;
    unitConfig = section;
  };
  # NixOS sorts the ports too, so their order does not depend on that of the definitions.
  ports = option (types.listOf types.port) [ ] // { apply = ports: lib.unique (lib.sort lib.lessThan ports); };
in
{
  options = {
    assertions = option (types.listOf types.unspecified) [ ];
    warnings = option (types.listOf types.str) [ ];
    systemd.package = option types.package pkgs.systemd;
    systemd.services = option (types.attrsOf (types.submodule {
      options = unit // {
        environment = option (types.attrsOf types.str) { };
        path = option (types.listOf types.package) [ ];
        reloadTriggers = option (types.listOf types.unspecified) [ ];
        restartTriggers = option (types.listOf types.unspecified) [ ];
        stopIfChanged = option types.bool true;
        serviceConfig = section;
      };
    })) { };
    systemd.sockets = option (types.attrsOf (types.submodule {
      options = unit // {
        listenStreams = option (types.listOf types.str) [ ];
        socketConfig = section;
      };
    })) { };
    users.users = option (types.attrsOf (types.submodule {
      options.isSystemUser = option types.bool false;
      options.group = option types.str "";
    })) { };
    users.groups = option (types.attrsOf (types.submodule (
      { name, ... }: { options.name = option types.str name; }
    ))) { };
    networking.hostName = option types.str "nixos";
    networking.firewall = {
      enable = option types.bool true;
      allowedTCPPorts = ports;
      allowedUDPPorts = ports;
      interfaces = option (types.attrsOf types.anything) { };
    };
    environment.systemPackages = option (types.listOf types.package) [ ];
    environment.etc = option (types.attrsOf (types.submodule (
      { name, config, ... }:
      {
        options = {
          text = option (types.nullOr types.lines) null;
          source = mkOption { type = types.path; };
        };
        config.source = lib.mkIf (config.text != null) (lib.mkDefault (builtins.toFile (baseNameOf name) config.text));
      }
    ))) { };
    boot.kernel.sysctl = option (types.attrsOf types.anything) { };
    system.checks = option (types.listOf types.package) [ ];
    system.stateVersion = option types.str "";
    services.getty.autologinUser = option (types.nullOr types.str) null;
  };
}
