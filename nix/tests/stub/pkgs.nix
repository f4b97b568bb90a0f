# Stubs of the packages that the flake uses. All can be instantiated, and those that a unit or a file refers to are
# built with this machine's tools.
#
# `stubKind` is the kind of stub: a text, a command, a program from BULKHEAD_BIN_DIR, a tool of this machine, or
# nothing. Nothing checks that a name in this file exists in nixpkgs, so look it up before you add it.
{ lib, system, overlays }:
self:
let
  binaries = builtins.getEnv "BULKHEAD_BIN_DIR";

  make =
    {
      name,
      kind ? "nothing",
      script ? "mkdir -p $out",
      env ? { },
      more ? { },
    }:
    let
      made = derivation (
        {
          inherit name system;
          builder = "/bin/bash";
          args = [
            "-c"
            ''
              set -euo pipefail
              export PATH=/usr/local/bin:/usr/bin:/bin HOME=$TMPDIR
              ${script}
              # Keep bash running: Nix 2.8 treats a builder that closes its output before it exits as killed.
              exit 0
            ''
          ];
          stubKind = kind;
        }
        // env
      );
    in
    made // { inherit name system; pname = name; version = "0"; type = "derivation"; meta = { }; } // more;

  # Keeps the values that are allowed in a derivation's environment.
  plain = lib.filterAttrs (
    _: value: lib.any (is: is value) [ lib.isString lib.isInt lib.isBool lib.isPath lib.isDerivation ]
  );
  inputs = arguments: map toString (
    lib.concatMap (key: arguments.${key} or [ ]) [ "nativeBuildInputs" "buildInputs" "packages" "inputsFrom" ]
  );

  # A stub for a tool of this machine. Its output is a link to /usr.
  tool =
    name:
    make {
      inherit name;
      kind = "host";
      script = "ln -s /usr $out";
      more = { meta.mainProgram = name; };
    };

  text = name: content: make {
    inherit name;
    kind = "text";
    env = { inherit content; passAsFile = [ "content" ]; };
    script = ''cat "$contentPath" >$out'';
  };

  runCommand = name: arguments: command: make {
    inherit name;
    kind = "command";
    env = plain (removeAttrs arguments [ "meta" ]);
    script = "PATH=${lib.makeBinPath (arguments.nativeBuildInputs or [ ])}:$PATH\n${command}";
  };

  buildRustPackage =
    arguments:
    let
      locked = (lib.importTOML arguments.cargoLock.lockFile).package;
      foreign = lib.filter (package: lib.hasPrefix "git+" (package.source or "")) locked;
      program = arguments.meta.mainProgram;
      build = arguments: make {
        name = arguments.pname;
        kind = "program";
        env = plain (arguments.env or { }) // {
          src = "${arguments.src}";
          inputs = inputs arguments;
          age = builtins.getEnv "BULKHEAD_BIN_AGE";
        };
        script = ''
          mkdir -p $out/bin
          ln -s ${binaries}/${program} $out/bin/${program}
        '';
        more = {
          inherit (arguments) version meta src;
          # As in nixpkgs, the argument is a function of the old attributes, or a set of replacements.
          overrideAttrs = change: build (arguments // (if lib.isFunction change then change arguments else change));
        };
      };
    in
    assert lib.assertMsg (foreign == [ ])
      "a git dependency needs a hash that cannot be computed offline: ${toString (map (p: p.name) foreign)}";
    build ({ nativeBuildInputs = [ ]; } // arguments);

  yaml = rec {
    # As in nixpkgs, the type allows any YAML value.
    type =
      let
        value = lib.types.nullOr (
          lib.types.oneOf (with lib.types; [ bool int float str path (attrsOf value) (listOf value) ])
        ) // { description = "YAML value"; };
      in
      value;
    # JSON is valid YAML, so it can replace the YAML that nixpkgs would generate.
    generate = name: value: text name (builtins.toJSON value);
  };

  image = { name, tag, config, ... }@arguments: make {
    name = "${name}-image";
    env = { config = builtins.toJSON config; contents = map toString (arguments.contents or [ ]); };
  };
in
lib.genAttrs [
  "bpftools" "cargo" "clippy" "curl" "installShellFiles" "iproute2" "jq" "kubeconform" "kubernetes-helm" "libbpf"
  "nixfmt-tree" "nodejs" "openssl" "pkg-config" "python3" "rust-analyzer" "rustfmt" "snappy" "systemd" "util-linux"
] tool
// {
  inherit lib system runCommand;
  pkgs = self;
  callPackage = lib.callPackageWith self;
  extend = overlay: import ./. { inherit system; overlays = overlays ++ [ overlay ]; };
  stdenv = rec {
    hostPlatform = lib.systems.elaborate system;
    buildPlatform = hostPlatform;
  };
  # The packages assert a minimum Rust version.
  rustc = tool "rustc" // { version = "99"; inherit (self) llvmPackages; };
  rustPlatform = { inherit buildRustPackage; };
  llvmPackages = { clang-unwrapped = tool "clang"; llvm = tool "llvm"; };
  dockerTools = {
    streamLayeredImage = image;
    caCertificates = tool "ca-certificates";
    fakeNss = tool "fake-nss";
  };
  formats.yaml = { }: yaml;
  mkShell = arguments: make { name = "shell"; env = plain arguments // { inputs = inputs arguments; }; };
  writeText = text;
  nixosOptionsDoc = { options, ... }: {
    optionsCommonMark = text "options.md" (
      lib.concatMapStrings (option: "${option.name}\n") (lib.optionAttrSetToDocList options)
    );
  };
  testers.runNixOSTest = import ./nixos/test.nix { inherit lib; pkgs = self; };
}
