# The privileged probe, which samples stacks, reads log files, and sends both to the gateway over the probe socket.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.bulkhead.probe;
  format = pkgs.formats.yaml { };
  inherit (lib) mkOption types;
  inherit (import ./commands.nix { inherit lib pkgs; }) runAtBuild unitArguments;
  # Settings at their defaults are omitted, so that the file also suits a `package` that does not know them.
  unused = {
    pods = lib.mapAttrs (_: option: option.default) skipping;
    docker = unused.pods;
    containers = [ ];
    link_roots = [ ];
  };
  logs = lib.filterAttrs (key: value: !(unused ? ${key} && unused.${key} == value)) cfg.settings.logs;
  # The probe applies `groups` only if it starts as root, so the unit does that.
  configFile = format.generate "probe.yaml" (removeAttrs cfg.settings [ "groups" ] // { inherit logs; });
  extraGroups = map toString (cfg.extraGroups ++ cfg.settings.groups or [ ]);
  knownGroups = lib.mapAttrsToList (_: group: group.name) config.users.groups;
  # `probe doctor` exits with 1 for its findings about the builder, and with 78 for invalid settings. The builder does
  # not have the group `bulkhead`.
  check = pkgs.runCommand "bulkhead-probe-check" { } ''
    ${runAtBuild cfg.package} run ${lib.escapeShellArgs cfg.extraFlags} --help >/dev/null
    ${runAtBuild cfg.package} doctor -c ${configFile} --peer-group 0 ${lib.escapeShellArgs cfg.extraFlags} \
      >/dev/null || [ $? = 1 ]
    touch $out
  '';
  # The options that containers' logs and each set of plain files have.
  skipping = {
    exclude = mkOption {
      type = types.listOf types.str;
      default = [ ];
      example = [ "*.gz" ];
      description = "Patterns of files to skip. A pattern without a slash is compared with the file name.";
    };
    start_at = mkOption {
      type = types.enum [
        "beginning"
        "end"
      ];
      default = "beginning";
      example = "end";
      description = "Where to start in the files that exist at the first start. Later files are read completely.";
    };
    max_age = mkOption {
      type = types.nullOr (types.strMatching "([1-9][0-9]*(w|d|h|m|s|ms|us|ns))+");
      default = null;
      example = "7d";
      description = "Skip the content of new files that were not modified for this long.";
    };
  };
  fileSet = types.submodule {
    options = skipping // {
      paths = mkOption {
        type = types.listOf types.str;
        example = [ "/srv/**/*.log" ];
        description = "Absolute path patterns.";
      };
    };
  };
  # BPF and PERFMON are dropped once the programs are attached. SYS_PTRACE is kept to open other users' executables (ADR
  # 5).
  capabilities = lib.optionals cfg.settings.cpu.enabled [
    "CAP_BPF"
    "CAP_PERFMON"
    "CAP_SYS_PTRACE"
  ];
in
{
  options.services.bulkhead.probe = {
    enable = lib.mkEnableOption "the privileged Bulkhead probe";
    package = lib.mkPackageOption pkgs "bulkhead-probe" {
      extraDescription = "The flake's modules use the flake's own package, unless an overlay of yours defines it.";
    };

    extraGroups = mkOption {
      type = types.listOf types.str;
      default = [ ];
      example = [ "nginx" ];
      description = ''
        The names or IDs of further groups whose files the probe may read. It always has `root` and `adm`, but most
        services of NixOS give their logs to a group of their own, as nginx does with /var/log/nginx.
      '';
    };

    extraFlags = mkOption {
      type = types.listOf types.str;
      default = [ ];
      example = [ "--log-format=text" ];
      description = "Further arguments of `probe run`, which are checked with the settings.";
    };

    checkConfig = mkOption {
      type = types.bool;
      default = true;
      example = false;
      description = "Whether to validate the settings with `probe doctor` when the system is built.";
    };

    settings = mkOption {
      example = { cpu.hz = 49; };
      description = "The probe's configuration, as described in docs/guides/collecting-profiles.md.";
      default = { };
      type = types.submodule {
        freeformType = format.type;
        options = {
          cpu.enabled = mkOption {
            type = types.bool;
            default = true;
            example = false;
            description = "Whether to sample the stacks of all processes. If false, the probe has no capabilities.";
          };
          cpu.hz = mkOption {
            type = types.ints.between 1 1000;
            default = 97;
            example = 49;
            description = "Stack samples per second per CPU.";
          };
          cpu.tables = mkOption {
            type = types.bool;
            default = true;
            example = false;
            description = ''
              Whether to unwind stacks with .eh_frame tables (see docs/guides/collecting-profiles.md about a patent).
              If false, only frame pointers are used.
            '';
          };
          logs.files = mkOption {
            type = types.attrsOf (types.either (types.listOf types.str) fileSet);
            default = { };
            example = {
              syslog = [ "/var/log/syslog*" ];
              apps = { paths = [ "/srv/**/*.log" ]; exclude = [ "*.gz" ]; start_at = "end"; max_age = "7d"; };
            };
            description = ''
              Plain log files by name: a list of absolute path patterns, or a set with that list as `paths` and the
              options of `logs.pods`. To parse them, set `services.bulkhead.gateway.settings.logs.files.NAME.parse`.
            '';
          };
          logs.pods = skipping;
          logs.containers = mkOption {
            type = types.listOf (types.strMatching "/.+");
            default = [ ];
            example = [ "/var/lib/docker/containers" ];
            description = ''
              The directories of Docker's or Podman's containers, whose logs are read (docs/guides/collecting-logs.md).
              Podman's is /var/lib/containers/storage/overlay-containers. NixOS lets both write to the journal
              by default, so set `virtualisation.docker.logDriver = "json-file"`, or Podman's `log_driver` to
              `k8s-file`.
            '';
          };
          logs.docker = skipping;
          logs.link_roots = mkOption {
            type = types.listOf types.str;
            default = [ ];
            example = [ "/var/lib/docker/containers" ];
            description = "Directories into which the links in /var/log/pods may point, as they do with cri-dockerd.";
          };
        };
      };
    };
  };

  config = lib.mkIf cfg.enable {
    # systemd does not start a service with an unknown group.
    assertions = map (name: {
      assertion = lib.elem name knownGroups || builtins.match "[0-9]+" name != null;
      message =
        "services.bulkhead.probe is to have the group `${name}`, which is not in users.groups: "
        + "correct it in `extraGroups` or `settings.groups`, or write the group's ID";
    }) extraGroups;
    system.checks = lib.optional cfg.checkConfig check;

    environment.systemPackages = [ cfg.package ];
    # This path is for `probe doctor -c`. The units name the file in the store, so that a change restarts them.
    environment.etc."bulkhead/probe.yaml".source = configFile;

    users.groups.bulkhead = { };
    users.groups.bulkhead-probe = { };
    users.users.bulkhead-probe = {
      isSystemUser = true;
      group = "bulkhead-probe";
    };
    # Some kernels default to 3 or 4, at which CAP_PERFMON is not sufficient. This priority yields to `mkDefault`.
    boot.kernel.sysctl = lib.mkIf cfg.settings.cpu.enabled { "kernel.perf_event_paranoid" = lib.mkOverride 1400 2; };

    systemd.sockets.bulkhead-probe = {
      description = "Socket between the Bulkhead probe and its gateway";
      wantedBy = [ "sockets.target" ];
      listenStreams = [ "/run/bulkhead/probe.sock" ];
      socketConfig = {
        SocketMode = "0660";
        SocketGroup = "bulkhead";
        DirectoryMode = "0755";
        RemoveOnStop = true;
      };
    };

    # Only root can read the containers' directories. This unit mounts a read-only view of each for the probe's user, so
    # that the probe needs no capability for them. It runs until every directory exists, and lets the probe start in the
    # meantime. Without `logs.containers`, it only removes earlier mounts.
    systemd.services.bulkhead-probe-containers = {
      description = "Mounts of container logs for the Bulkhead probe";
      after = [ "docker.service" ];
      partOf = [ "bulkhead-probe.service" ];
      # The probe may be restarted without a limit, and starts this unit each time.
      unitConfig.StartLimitIntervalSec = 0;
      # The mounts must be visible outside the unit, so no setting here may create a mount namespace.
      serviceConfig = {
        Type = "notify";
        ExecStart = "${lib.getExe cfg.package} prepare --wait --user bulkhead-probe -c ${configFile}";
        CapabilityBoundingSet = [
          "CAP_CHOWN"
          "CAP_DAC_READ_SEARCH"
          "CAP_SETFCAP"
          "CAP_SETGID"
          "CAP_SETUID"
          "CAP_SYS_ADMIN"
        ];
        NoNewPrivileges = true;
        IPAddressDeny = "any";
        RestrictAddressFamilies = [ "AF_UNIX" ];
        LockPersonality = true;
        MemoryDenyWriteExecute = true;
        RestrictRealtime = true;
        SystemCallArchitectures = "native";
      };
    };

    systemd.services.bulkhead-probe = {
      description = "Bulkhead probe";
      requires = [ "bulkhead-probe.socket" ];
      wants = [ "bulkhead-probe-containers.service" ];
      after = [
        "bulkhead-probe.socket"
        "bulkhead-probe-containers.service"
      ];
      wantedBy = [ "multi-user.target" ];
      # Otherwise there would be no profiles during the whole activation.
      stopIfChanged = false;
      # Keep restarting, because the cause of a failed start may be temporary.
      unitConfig.StartLimitIntervalSec = 0;
      serviceConfig = import ./hardening.nix // {
        Type = "notify";
        # The probe opens log files with openat2, which RestrictSUIDSGID blocks, and DynamicUser implies
        # RestrictSUIDSGID. Disabling both is safe, because the probe executes no programs and its own filter does not
        # allow chmod.
        DynamicUser = false;
        RestrictSUIDSGID = false;
        User = "bulkhead-probe";
        ExecStart =
          "${lib.getExe cfg.package} run -c ${configFile} --peer-group bulkhead${unitArguments cfg.extraFlags}";
        StateDirectory = "bulkhead-probe";
        StateDirectoryMode = "0700";
        AmbientCapabilities = if capabilities == [ ] then [ "" ] else capabilities;
        CapabilityBoundingSet = if capabilities == [ ] then [ "" ] else capabilities;
        # Log files with mode 0640 belong to these groups.
        SupplementaryGroups = [
          "root"
          "adm"
        ] ++ extraGroups;
        # The probe needs no network, because its socket is in the file system.
        PrivateNetwork = true;
        IPAddressDeny = "any";
        RestrictAddressFamilies = [ "AF_UNIX" ];
        # The probe inspects every process on the machine.
        PrivateUsers = false;
        ProcSubset = "all";
        ProtectProc = "default";
        ProtectHome = "read-only";
        SystemCallFilter = [
          "@system-service"
          "~@privileged @resources"
          "bpf"
          "perf_event_open"
          # The probe uses these calls to install its own, stricter restrictions after startup.
          "seccomp"
          "capset"
          "prlimit64"
          "setrlimit"
        ];
        LimitMEMLOCK = "infinity";
        LimitNOFILE = 16384;
      };
    };
  };
}
