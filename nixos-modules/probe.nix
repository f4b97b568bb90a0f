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
  configFile = format.generate "probe.yaml" cfg.settings;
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
    package = lib.mkPackageOption pkgs "bulkhead-probe" { };

    settings = mkOption {
      example = { cpu.hz = 49; };
      description = "The probe's configuration, as described in docs/probe.md.";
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
              Whether to unwind stacks with .eh_frame tables (see docs/probe.md about a patent). If false, only frame
              pointers are used.
            '';
          };
          logs.files = mkOption {
            type = types.attrsOf (types.listOf types.str);
            default = { };
            example = { syslog = [ "/var/log/syslog*" ]; };
            description = "Plain log files, as a list of absolute path patterns for each name.";
          };
        };
      };
    };
  };

  config = lib.mkIf cfg.enable {
    users.groups.bulkhead = { };
    users.groups.bulkhead-probe = { };
    users.users.bulkhead-probe = {
      isSystemUser = true;
      group = "bulkhead-probe";
    };
    # Some kernels default to 3 or 4, at which CAP_PERFMON is not sufficient.
    boot.kernel.sysctl."kernel.perf_event_paranoid" = lib.mkDefault 2;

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

    systemd.services.bulkhead-probe = {
      description = "Bulkhead probe";
      requires = [ "bulkhead-probe.socket" ];
      after = [ "bulkhead-probe.socket" ];
      wantedBy = [ "multi-user.target" ];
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
        ExecStart = "${lib.getExe cfg.package} run -c ${configFile} --peer-group bulkhead";
        StateDirectory = "bulkhead-probe";
        StateDirectoryMode = "0700";
        AmbientCapabilities = if capabilities == [ ] then [ "" ] else capabilities;
        CapabilityBoundingSet = if capabilities == [ ] then [ "" ] else capabilities;
        # Log files with mode 0640 belong to these groups.
        SupplementaryGroups = [
          "root"
          "adm"
        ];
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
