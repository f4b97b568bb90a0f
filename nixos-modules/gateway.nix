# The unprivileged gateway, which receives, stores, displays and forwards telemetry.
{
  config,
  lib,
  options,
  pkgs,
  ...
}:
let
  cfg = config.services.bulkhead.gateway;
  probe = config.services.bulkhead.probe.enable or false;
  format = pkgs.formats.yaml { };
  inherit (lib) mkOption types;
  inherit (import ./commands.nix { inherit lib pkgs; }) runAtBuild unitArguments;

  # Null values are omitted, so that users can remove a default.
  generated = format.generate "gateway.yaml" (lib.filterAttrsRecursive (_: value: value != null) cfg.settings);
  runtimeDirectory = "/run/bulkhead-gateway";
  systemctl = "${config.systemd.package}/bin/systemctl";

  # An invalid configuration fails the build instead of the service's start.
  check =
    let
      ofUnit = config.systemd.services.bulkhead-gateway.environment;
      variables =
        {
          STATE_DIRECTORY = "/var/lib/bulkhead";
          CREDENTIALS_DIRECTORY = "/run/credentials/bulkhead-gateway.service";
        }
        # Only systemd can expand its specifiers.
        // lib.filterAttrs (name: value: name != "PATH" && value != null && !lib.hasInfix "%" "${value}") ofUnit
        // cfg.checkEnvironment;
      checkOf = files: "${runAtBuild cfg.package} check --offline ${lib.escapeShellArgs (files ++ cfg.extraFlags)}";
      file = [ "-c" "${cfg.configFile}" ];
      withNulls = lib.optionals usesSettings [ "-c" "${format.generate "settings.yaml" cfg.settings}" ];
      hint = "help: give each variable of `environmentFile` a value in services.bulkhead.gateway.checkEnvironment";
    in
    pkgs.runCommand "bulkhead-gateway-check" { } ''
      export ${lib.escapeShellArgs (lib.mapAttrsToList (name: value: "${name}=${value}") variables)}
      ${runAtBuild cfg.package} run ${lib.escapeShellArgs cfg.extraFlags} --help >/dev/null
      if ! ${checkOf file} >findings 2>&1; then
        cat findings >&2
        ${lib.optionalString (cfg.environmentFile != null) "echo ${lib.escapeShellArg hint} >&2"}
        exit 1
      fi
      # This prints the same warnings, and those about misspelled keys that are null. It never fails the build.
      ${checkOf (file ++ withNulls)} || true
      touch $out
    '';

  # Returns the firewall's settings that open `ports` as an option of the type `opening` says.
  open =
    where: ports:
    lib.mkMerge [
      (lib.mkIf (where == true) ports)
      (lib.mkIf (lib.isList where) { interfaces = lib.genAttrs where (_: ports); })
    ];
  opening = types.either types.bool (types.nonEmptyListOf types.str);

  # Returns [ 4317 ] for "0.0.0.0:4317", and an empty list for a loopback address.
  port =
    address:
    let
      parts = lib.splitString ":" address;
      isLoopback = lib.any (start: lib.hasPrefix start address) [ "127." "[::1]" "localhost" ];
    in
    lib.throwIf (lib.hasInfix "\${" (lib.last parts))
      "services.bulkhead.gateway cannot open the firewall for ${address}: write the port as a number"
      (lib.optional (lib.length parts > 1 && !isLoopback) (lib.toInt (lib.last parts)));
  edge = cfg.settings.receive.edge;
  edgeUdpAddresses = lib.optional (edge != null) (lib.defaultTo "0.0.0.0:4319" edge.listen);
  edgeTcpAddresses = lib.optional (edge != null && edge.listen_tcp != null) edge.listen_tcp;
  remoteWriteAddress = lib.defaultTo "127.0.0.1:9201" (cfg.settings.receive.remote_write.listen or null);
  offerAddresses = map (offer: lib.defaultTo "127.0.0.1:8889" (offer.listen or null)) (
    lib.attrValues (lib.defaultTo { } (cfg.settings.send.prometheus or null))
  );
  pushAddress = lib.defaultTo "127.0.0.1:3500" (cfg.settings.receive.loki.listen or null);
  syslogAddresses =
    protocol:
    map (listener: lib.defaultTo "off" (listener.${protocol} or null)) (
      lib.attrValues (lib.defaultTo { } (cfg.settings.receive.syslog or null))
    );
  tcpAddresses = [
    cfg.settings.receive.otlp.grpc
    cfg.settings.receive.otlp.http
    cfg.settings.http.listen
    pushAddress
    remoteWriteAddress
  ] ++ offerAddresses ++ syslogAddresses "tcp" ++ edgeTcpAddresses;
  udpAddresses = syslogAddresses "udp" ++ edgeUdpAddresses;
  clusterAddresses = lib.optionals (cluster != null) [ cluster.listen ":${toString handOverPort}" ];
  # Many devices can send syslog only to port 514, and some networks let edges reach only port 443.
  isPrivileged = address: builtins.match ".*:([1-9][0-9]{0,2}|10[01][0-9]|102[0-3])" address != null;
  hasPrivilegedPort = lib.any isPrivileged (tcpAddresses ++ udpAddresses ++ clusterAddresses);
  capabilities = [ (lib.optionalString hasPrivilegedPort "CAP_NET_BIND_SERVICE") ];
  cluster = cfg.settings.cluster;
  opensCluster = cfg.openClusterFirewall != false;
  gossipOverHttp = (cluster.transport or null) == "http";
  gossipPorts = port (if gossipOverHttp then cfg.settings.http.listen else cluster.listen);
  handOverPort = lib.defaultTo 7947 (cluster.hand_over_port or null);
  storagePath = lib.defaultTo "/var/lib/bulkhead" cfg.settings.storage.path;

  archives = lib.defaultTo { } (cfg.settings.send.archive or null);
  directoryOf = archive: lib.defaultTo [ ] (builtins.match "file://(/[^$]+)" (toString (archive.url or "")));
  # With `-`, a directory that is missing stops only its archive.
  writablePath = path: builtins.toJSON "-${lib.replaceStrings [ "%" ] [ "%%" ] path}";

  kafkaSecretFiles =
    section:
    lib.concatMapAttrs (name: client: {
      "${section}.kafka.${name}.event_hubs.connection_string_file" = client.event_hubs.connection_string_file or null;
      "${section}.kafka.${name}.basic.password_file" = client.basic.password_file or null;
    }) (lib.defaultTo { } (cfg.settings.${section}.kafka or null));

  # The files with the secrets of edges, archives and Kafka, by their keys in `settings`.
  secretFiles =
    { "receive.edge.join.key_file" = edge.join.key_file or null; }
    // lib.concatMapAttrs (name: to: {
      "send.edge.${name}.join_token_file" = to.join_token_file or null;
      "send.edge.${name}.proxy_password_file" = to.proxy_password_file or null;
    }) (lib.defaultTo { } (cfg.settings.send.edge or null))
    // lib.concatMapAttrs (name: to: {
      "send.archive.${name}.account_key_file" = to.account_key_file or null;
      "send.archive.${name}.sas_file" = to.sas_file or null;
      "send.archive.${name}.aws.secret_access_key_file" = to.aws.secret_access_key_file or null;
    }) archives
    // kafkaSecretFiles "receive"
    // kafkaSecretFiles "send";

  # Returns the names of the credentials whose files a value of `settings` refers to.
  credentialsIn =
    value:
    if lib.isString value then
      lib.defaultTo [ ] (builtins.match "/run/credentials/bulkhead-gateway[.]service/([^$]+)" value)
    else if lib.isList value then
      lib.concatMap credentialsIn value
    else
      lib.optionals (lib.isAttrs value && !lib.isStringLike value) (credentialsIn (lib.attrValues value));
  # Users may also add credentials to the unit directly. The files of a directory are named NAME_FILE.
  isCredential =
    name:
    let
      unit = config.systemd.services.bulkhead-gateway.serviceConfig;
      keys = [ "LoadCredential" "LoadCredentialEncrypted" "SetCredential" "SetCredentialEncrypted" ];
      provides = line: lib.hasPrefix "${lib.head (lib.splitString ":" (toString line))}_" "${name}_";
    in
    unit ? ImportCredential || lib.any (key: lib.any provides (lib.toList (unit.${key} or [ ]))) keys;
  usesSettings = options.services.bulkhead.gateway.configFile.highestPrio == (lib.mkOptionDefault null).priority;
  # Returns the keys that a definition of `settings` sets, each as a list of names.
  keysOf =
    key: value:
    if lib.isType "merge" value then
      lib.concatMap (keysOf key) value.contents
    else if lib.isType "if" value then
      lib.optionals value.condition (keysOf key value.content)
    else if lib.isType "override" value then
      keysOf key value.content
    else if lib.isAttrs value && value != { } && !(value ? _type) && !lib.isStringLike value then
      lib.concatLists (lib.mapAttrsToList (name: keysOf (key ++ [ name ])) value)
    else
      lib.optional (key != [ ]) key;
  # Beside `configFile`, some keys still tell the module what that file needs of the firewall and of the unit.
  listenerKeys = [
    "http[.]listen"
    "receive[.](otlp[.](grpc|http)|(edge|loki|remote_write)([.]listen)?|edge[.](join|listen_tcp))"
    "receive[.]syslog[.][^.]+([.](tcp|udp))?"
    "send[.]prometheus[.][^.]+([.]listen)?"
  ];
  clusterKeys = [ "http[.]listen" "cluster([.](enabled|listen|transport|hand_over_port))?" ];
  keysOfUnit =
    [ "scrape[.]containers" "send[.]archive[.][^.]+[.]url" ]
    ++ lib.optionals (cfg.openFirewall != false || hasPrivilegedPort) listenerKeys
    ++ lib.optionals (opensCluster || hasPrivilegedPort) clusterKeys;
  isOfUser = definition: dirOf (toString definition.file) != toString ./.;
  ignoredKeys = lib.pipe options.services.bulkhead.gateway.settings.definitionsWithLocations [
    (lib.filter (definition: !usesSettings && isOfUser definition))
    (lib.concatMap (definition: keysOf [ ] definition.value))
    (map (lib.concatStringsSep "."))
    (lib.filter (key: !lib.any (pattern: builtins.match pattern key != null) keysOfUnit))
    lib.unique
  ];
  usedCredentials = lib.optionals usesSettings (lib.unique (credentialsIn cfg.settings));
  # systemd's specifiers, such as %S, may stand for absolute paths.
  isAbsolute = path: builtins.match "[/%].*" path != null;
in
{
  options.services.bulkhead.gateway = {
    enable = lib.mkEnableOption "the unprivileged Bulkhead gateway";
    package = lib.mkPackageOption pkgs "bulkhead-gateway" {
      extraDescription = "The flake's modules use the flake's own package, unless an overlay of yours defines it.";
    };

    settings = mkOption {
      description = ''
        The gateway's configuration, as described in docs/reference/configuration.md. Keys that are not listed here
        are allowed, and the gateway checks them when the system is built. `null` removes a key. If that key is
        unknown, the build's log has a warning (`nixos-rebuild -L`). If a listener has a port below 1024, the service
        gets CAP_NET_BIND_SERVICE and runs without `PrivateUsers`.
      '';
      default = { };
      example = { send.loki.logs.url = "http://loki.example:3100/loki/api/v1/push"; };
      type = types.submodule {
        freeformType = format.type;
        options = {
          node = mkOption {
            type = types.nullOr (types.submodule {
              freeformType = format.type;
              options.max_delay = mkOption {
                type = types.nullOr types.str;
                default = null;
                example = "10s";
                description = ''
                  How long a record may wait for its sync if no sender waits for it, and until it is sent to another
                  gateway, from 100ms to 1m. Higher values save writes to the disk and bytes on the link. Null means 1s.
                '';
              };
              options.wait_for_clock = mkOption {
                type = types.nullOr types.str;
                default = null;
                example = "10m";
                description = ''
                  For how long after a boot logs and metrics wait until the clock is set, from 10s to 1d. They then get
                  their true times. With null, they wait for 10m, and only if the clock is evidently behind.
                '';
              };
            });
            default = null;
            example = { name = "box-1"; };
            description = "Settings of this node. A change restarts the gateway.";
          };
          storage.path = mkOption {
            type = types.nullOr types.str;
            default = "/var/lib/bulkhead";
            example = "/var/lib/bulkhead/data";
            description = "The storage directory. The service can write only below /var/lib/bulkhead.";
          };
          storage.max = mkOption {
            type = types.str;
            default = "8GiB";
            example = "32GiB";
            description = "The maximum disk space for all signals together.";
          };
          storage.retain = mkOption {
            type = types.nullOr (types.submodule {
              freeformType = types.attrsOf (types.nullOr types.str);
              options = lib.genAttrs [ "logs" "traces" "profiles" ] (signal: mkOption {
                type = types.nullOr types.str;
                default = "6h";
                example = "24h";
                description = "How long to keep ${signal} after their delivery, or null to delete them.";
              });
            });
            default = { };
            example = null;
            description = ''
              How long to keep each signal's records after their delivery, for searches. They use only space that is
              otherwise free. Null deletes them after their delivery.
            '';
          };
          http.listen = mkOption {
            type = types.str;
            default = "127.0.0.1:12345";
            example = "127.0.0.1:8080";
            description = ''
              The listen address for the web UI, the API, health checks and metrics.
            '';
          };
          receive.otlp.grpc = mkOption {
            type = types.str;
            default = "127.0.0.1:4317";
            example = "127.0.0.1:14317";
            description = ''
              The listen address for OTLP over gRPC, or `off`. An address that is not loopback needs
              `receive.otlp.auth`.
            '';
          };
          receive.otlp.http = mkOption {
            type = types.str;
            default = "127.0.0.1:4318";
            example = "off";
            description = "The listen address for OTLP over HTTP, or `off`.";
          };
          receive.edge = mkOption {
            type = types.nullOr (types.submodule {
              freeformType = format.type;
              options.listen = mkOption {
                type = types.nullOr types.str;
                default = "0.0.0.0:4319";
                description = "The UDP address on which edges connect.";
              };
              options.listen_tcp = mkOption {
                type = types.nullOr types.str;
                default = null;
                description = ''
                  The TCP address for edges whose network blocks UDP, such as `0.0.0.0:443`. With null, neither the
                  gateway nor `openFirewall` opens a TCP port for edges.
                '';
              };
              options.name_label = mkOption {
                type = types.nullOr types.str;
                default = null;
                description = "The name of a label that every record gets, with the verified name of its edge.";
              };
              options.join = mkOption {
                type = types.nullOr (types.submodule {
                  freeformType = format.type;
                  options.key_file = mkOption {
                    type = types.nullOr types.str;
                    default = null;
                    example = "/run/credentials/bulkhead-gateway.service/join";
                    description = ''
                      The file with the secret from which the core's identity and its tokens are derived. Pass it with
                      `credentials`. All members of a cluster need the same one. With null, the gateway generates a
                      secret in its storage directory.
                    '';
                  };
                });
                default = null;
                example = { };
                description = "Lets edges join with a token of `sudo gateway edges invite NAME`.";
              };
            });
            default = null;
            example = {
              join = { };
              listen_tcp = "0.0.0.0:443";
              name_label = "box";
            };
            description = "The listener for edges, which makes this gateway a core. It needs `join`, `tls` or both.";
          };
          cluster = mkOption {
            type = types.nullOr (types.submodule {
              freeformType = format.type;
              options.listen = mkOption {
                type = types.str;
                default = "0.0.0.0:7946";
                example = "127.0.0.1:7946";
                description = ''
                  The listen address for gossip with other members, over UDP and TCP. An address that is not loopback
                  needs `key_file`.
                '';
              };
            });
            default = null;
            example = {
              enabled = true;
              join = [ "node2:7946" ];
              key_file = "/run/credentials/bulkhead-gateway.service/cluster";
            };
            description = "Settings for a cluster of gateways that share their scrape targets.";
          };
          send = mkOption {
            type = types.nullOr format.type;
            default = null;
            example = { pyroscope.profiles.url = "http://pyroscope.example:4040"; };
            description = ''
              The destinations, by kind and name. An entry of `edge` without `tls` gets its certificate from `sudo
              gateway join TOKEN`, or from its `join_token_file`. Pass that file and `proxy_password_file` with
              `credentials`, as the secrets of an `archive`. The directory of an archive must belong to the user
              `bulkhead-gateway`.
            '';
          };
          local_view = mkOption {
            type = types.nullOr format.type;
            default = if cfg.settings.send == null then { } else null;
            defaultText = lib.literalMD "`{ }` if `send` is null, otherwise `null`";
            example = { window = "30m"; };
            description = "Settings of the local view, which shows recent data in the web UI.";
          };
        };
      };
    };

    configFile = mkOption {
      type = types.path;
      default = generated;
      defaultText = lib.literalMD "generated from `settings`";
      example = lib.literalExpression "./gateway.yaml";
      description = ''
        The configuration file. Set this to use your own file instead of `settings`. Then `settings` may only repeat
        what the module must know of that file: the addresses for the firewall, a port below 1024, the `url` of an
        archive in a directory, and `scrape.containers = { }`.
      '';
    };

    checkConfig = mkOption {
      type = types.bool;
      default = true;
      example = false;
      description = ''
        Whether to validate the configuration with `gateway check --offline` when the system is built. A `configFile`
        outside the Nix store cannot be checked.
      '';
    };

    checkEnvironment = mkOption {
      type = types.attrsOf types.str;
      default = { };
      example = { LOKI_URL = "https://loki.example/loki/api/v1/push"; };
      description = ''
        Values that stand for the variables of `environmentFile` during that check. Every user can read them, so write
        no real secret.
      '';
    };

    logLevel = mkOption {
      type = types.nullOr types.str;
      default = null;
      example = "info,gateway::scrape=debug";
      description = "The level of the process log: error, warn, info, debug or trace, also for single modules.";
    };

    extraFlags = mkOption {
      type = types.listOf types.str;
      default = [ ];
      example = [ "--log-format=text" ];
      description = "Further arguments of `gateway run`, which are checked with the configuration.";
    };

    credentials = mkOption {
      type = types.attrsOf types.str;
      default = { };
      example = { loki = "/run/secrets/loki-password"; };
      description = ''
        The files of secrets, by name. systemd reads them as root and makes them available only to the gateway, as
        `/run/credentials/bulkhead-gateway.service/NAME`. Use that path for a key that ends in `_file`. For
        `tenant_tokens`, use a directory outside the Nix store that only the group `bulkhead` can read.
        systemd copies the files when the service starts, so restart `bulkhead-gateway.service` after one has changed.
        With sops-nix, name it in the secret's `restartUnits`; with agenix, add the encrypted file to its
        `restartTriggers`.
      '';
    };

    environmentFile = mkOption {
      type = types.nullOr types.str;
      default = null;
      example = "/run/secrets/bulkhead.env";
      description = ''
        A file of environment variables, such as `BULKHEAD_*`, that only root may write. It is read when the gateway
        starts, so restart `bulkhead-gateway.service` after it has changed.
      '';
    };

    openFirewall = mkOption {
      type = opening;
      default = false;
      example = [ "wg0" ];
      description = ''
        Whether to open the firewall for OTLP, remote write, Loki's push API, syslog over TCP and UDP, the web UI and
        edge gateways. A list names the only interfaces to open it on. Ports that listen on loopback are not opened.
      '';
    };

    openClusterFirewall = mkOption {
      type = opening;
      default = false;
      description = ''
        Whether to open the gossip and hand-over ports of `settings.cluster`. A list names the only interfaces to open
        them on. With `transport = "http"`, gossip uses the port of `http.listen`.
      '';
    };
  };

  config = lib.mkIf cfg.enable {
    assertions =
      lib.mapAttrsToList (name: path: {
        assertion = !lib.hasPrefix builtins.storeDir path;
        message =
          "services.bulkhead.gateway.credentials.${name} is ${path}, but every user can read the Nix store: "
          + "use a file outside the store, and write its path as a string";
      }) cfg.credentials
      ++ lib.mapAttrsToList (key: file: {
        # A path that is not a string would be copied to the store.
        assertion = !lib.isPath file && !lib.hasPrefix builtins.storeDir (toString file);
        message =
          "services.bulkhead.gateway.settings.${key} is a file in the Nix store, which every user can read: "
          + "name the file in `credentials`, and write \"/run/credentials/bulkhead-gateway.service/NAME\" here";
      }) secretFiles
      ++ [
        {
          assertion = ignoredKeys == [ ];
          message =
            "services.bulkhead.gateway.configFile is set, so these keys of `settings` would be ignored: "
            + "${lib.concatStringsSep ", " ignoredKeys}; move them to that file, or remove `configFile`";
        }
        {
          assertion =
            lib.hasPrefix "/var/lib/bulkhead/" "${storagePath}/" && !lib.elem ".." (lib.splitString "/" storagePath);
          message =
            "services.bulkhead.gateway.settings.storage.path is ${storagePath}, but the service can write only to "
            + "/var/lib/bulkhead: mount the disk at /var/lib/private/bulkhead";
        }
        {
          assertion =
            builtins.match "-?(/var/lib/(private/)?bulkhead|${runtimeDirectory})/.*" (toString cfg.environmentFile)
            == null;
          message =
            "services.bulkhead.gateway.environmentFile is ${toString cfg.environmentFile}, which the gateway can "
            + "write, but a reload passes its variables to a command of root: move it to another directory";
        }
        {
          assertion = opensCluster -> cfg.settings.cluster != null;
          message =
            "services.bulkhead.gateway.openClusterFirewall is set, but settings.cluster is not: "
            + "configure the cluster, or disable openClusterFirewall";
        }
        {
          assertion = opensCluster -> handOverPort != 0;
          message =
            "services.bulkhead.gateway.settings.cluster.hand_over_port is 0 (any free port), "
            + "which openClusterFirewall cannot open: set a fixed port";
        }
      ];

    # The check of the configuration sees neither the unit nor the files of secrets.
    warnings = map (text: "services.bulkhead.gateway.${text}") (
      map (name: "settings uses the credential `${name}`, which is not defined: add it to `credentials`") (
        lib.filter (name: !isCredential name) usedCredentials
      )
      ++ map (name: "credentials has the invalid name `${name}`: use a file name without a colon") (
        lib.filter (name: builtins.match "[^:/]+" name == null) (lib.attrNames cfg.credentials)
      )
      # A value without a slash names one of the system's credentials.
      ++ lib.mapAttrsToList (name: path: "credentials.${name} is `${path}`: write an absolute path") (
        lib.filterAttrs (_: path: lib.hasInfix "/" path && !isAbsolute path) cfg.credentials
      )
      ++ lib.optional (cfg.environmentFile != null && !isAbsolute (lib.removePrefix "-" cfg.environmentFile))
        "environmentFile is `${cfg.environmentFile}`, which systemd ignores: write an absolute path"
    );

    services.bulkhead.gateway.settings.probe = lib.mkIf probe (lib.mkDefault { });

    networking.firewall = lib.mkMerge [
      (open cfg.openFirewall {
        allowedTCPPorts = lib.concatMap port tcpAddresses;
        allowedUDPPorts = lib.concatMap port udpAddresses;
      })
      (open (if cluster == null then false else cfg.openClusterFirewall) {
        allowedTCPPorts = gossipPorts;
        allowedUDPPorts = lib.optionals (!gossipOverHttp) gossipPorts ++ lib.optional (gossipPorts != [ ]) handOverPort;
      })
    ];

    system.checks = lib.optional (cfg.checkConfig && lib.hasPrefix builtins.storeDir "${cfg.configFile}") check;

    users.groups.bulkhead = { };
    # `DynamicUser` takes this user, and keeps its restrictions. D-Bus refuses a user that it cannot look up.
    users.groups.bulkhead-gateway = { };
    users.users.bulkhead-gateway = {
      isSystemUser = true;
      group = "bulkhead-gateway";
    };
    environment.systemPackages = [ cfg.package ];

    # The path is stable, so that a changed configuration reloads the gateway instead of restarting it.
    environment.etc."bulkhead/gateway.yaml".source = cfg.configFile;

    systemd.services.bulkhead-gateway = {
      description = "Bulkhead gateway";
      wantedBy = [ "multi-user.target" ];
      # Keep restarting, because causes such as a late network or a port in use may be temporary.
      unitConfig.StartLimitIntervalSec = 0;
      after = [ "network.target" ] ++ lib.optional probe "bulkhead-probe.socket";
      reloadTriggers = [ cfg.configFile ];
      # A process gets a new variable only at its start.
      restartTriggers = lib.attrNames cfg.checkEnvironment;
      # Otherwise senders would be refused during the whole activation.
      stopIfChanged = false;
      environment = lib.mkIf (cfg.logLevel != null) { BULKHEAD_LOG_LEVEL = cfg.logLevel; };
      serviceConfig = import ./hardening.nix // {
        # The gateway notifies systemd when it is ready, and pings the watchdog while its store responds
        # (docs/guides/operating.md).
        Type = "notify";
        WatchdogSec = 30;
        # A start waits for a bad sector of the WAL for several minutes.
        TimeoutStartSec = 600;
        ExecStart = "${lib.getExe cfg.package} run -c /etc/bulkhead/gateway.yaml${unitArguments cfg.extraFlags}";
        # Only the running gateway knows whether it accepts a change, and whether that needs a restart. The second line
        # runs as root, so it reads nothing that the gateway has written. systemd turns the reload's job into that of
        # the restart, so the switch waits for it.
        ExecReload = [
          "${lib.getExe cfg.package} reload --runtime-directory ${runtimeDirectory}"
          "+/bin/sh -c 'test ! -e ${runtimeDirectory}/restart || ${systemctl} --no-block restart %n'"
        ];
        RuntimeDirectory = "bulkhead-gateway";
        RuntimeDirectoryMode = "0700";
        LoadCredential = lib.mapAttrsToList (name: path: "${name}:${path}") cfg.credentials;
        EnvironmentFile = lib.optional (cfg.environmentFile != null) cfg.environmentFile;
        StateDirectory = "bulkhead";
        StateDirectoryMode = "0700";
        ReadWritePaths = map writablePath (lib.concatMap directoryOf (lib.attrValues archives));
        AmbientCapabilities = capabilities;
        CapabilityBoundingSet = capabilities;
        # These groups give access to the probe socket and the journal.
        SupplementaryGroups = [
          "bulkhead"
          "systemd-journal"
        ];
        # In a user namespace of its own, a capability would not apply to the machine's ports.
        PrivateUsers = !hasPrivilegedPort;
        ProtectHome = true;
        # It would forbid asking whether the clock is synchronised. Without CAP_SYS_TIME the clock cannot be set.
        ProtectClock = false;
        # "pid" would hide /proc/stat, /proc/meminfo and the other sources of host metrics.
        ProcSubset = "all";
        # The traffic of a container is read through one of its processes.
        ProtectProc = if (cfg.settings.scrape.containers or null) == null then "invisible" else "default";
        RestrictAddressFamilies = [
          "AF_INET"
          "AF_INET6"
          "AF_UNIX"
        ];
        SystemCallFilter = [
          "@system-service"
          "~@privileged @resources"
          # Searches lower the priority of their threads.
          "setpriority"
          "adjtimex clock_adjtime"
        ];
        LimitNOFILE = 65536;
        # The gateway stops within 5 s on a restart.
        TimeoutStopSec = 10;
      };
    };
  };
}
