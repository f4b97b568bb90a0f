# The privileged probe: samples stacks, reads log files, hands both through the probe socket.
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
  # BPF and PERFMON go once the programs are attached; SYS_PTRACE stays, to open executables of other users (ADR 5).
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
      description = "The probe's configuration, as in docs/probe.md.";
      default = { };
      type = types.submodule {
        freeformType = format.type;
        options = {
          cpu.enabled = mkOption {
            type = types.bool;
            default = true;
            example = false;
            description = "Sample the stacks of every process. Off: the probe starts without any capability.";
          };
          cpu.hz = mkOption {
            type = types.ints.between 1 1000;
            default = 97;
            example = 49;
            description = "Samples a second and CPU.";
          };
          cpu.tables = mkOption {
            type = types.bool;
            default = true;
            example = false;
            description = "Unwind by .eh_frame tables (see docs/probe.md for a patent); otherwise by frame pointers only.";
          };
          logs.files = mkOption {
            type = types.attrsOf (types.listOf types.str);
            default = { };
            example = { syslog = [ "/var/log/syslog*" ]; };
            description = "Plain log files: a name, and the absolute patterns that belong to it.";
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
    # 3 and 4, the defaults of some kernels, refuse PERFMON.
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
      # What keeps it from starting (a network that is late, a port that is taken) may pass.
      unitConfig.StartLimitIntervalSec = 0;
      serviceConfig = import ./hardening.nix // {
        Type = "notify";
        # Log files are opened beneath their folder with openat2, which RestrictSUIDSGID refuses altogether, and DynamicUser brings that
        # with it. The probe runs nothing, and chmod is not among the calls that its own filter allows.
        DynamicUser = false;
        RestrictSUIDSGID = false;
        User = "bulkhead-probe";
        ExecStart = "${lib.getExe cfg.package} run -c ${configFile} --peer-group bulkhead";
        StateDirectory = "bulkhead-probe";
        StateDirectoryMode = "0700";
        AmbientCapabilities = if capabilities == [ ] then [ "" ] else capabilities;
        CapabilityBoundingSet = if capabilities == [ ] then [ "" ] else capabilities;
        # Log files of mode 0640 belong to these.
        SupplementaryGroups = [
          "root"
          "adm"
        ];
        # No network of its own; the probe socket is a path.
        PrivateNetwork = true;
        IPAddressDeny = "any";
        RestrictAddressFamilies = [ "AF_UNIX" ];
        # It looks at every process of the node.
        PrivateUsers = false;
        ProcSubset = "all";
        ProtectProc = "default";
        ProtectHome = "read-only";
        SystemCallFilter = [
          "@system-service"
          "~@privileged @resources"
          "bpf"
          "perf_event_open"
          # Its own, tighter filter comes after the start.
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
