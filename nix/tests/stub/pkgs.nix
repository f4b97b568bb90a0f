# Stubs of the packages that the programs, the checks and the modules use. They are built with this machine's tools,
# which ../host.py lists.
{ lib, system }:
self:
let
  host = lib.importJSON ./host.json;

  # builder.sh runs `buildCommand` or, without one, the phases of a Rust package.
  mkDerivation =
    arguments:
    derivation (
      removeAttrs arguments [ "env" "meta" "passthru" "cargoLock" ]
      // arguments.env or { }
      // {
        inherit system;
        name = arguments.name or arguments.pname;
        builder = host.bash;
        args = [ ./builder.sh ];
        inherit (host) basePrograms;
      }
    )
    // arguments.passthru or { }
    // {
      meta = arguments.meta or { };
      overrideAttrs = change: mkDerivation (arguments // lib.toFunction change arguments);
    };

  runCommand = name: arguments: buildCommand: mkDerivation (arguments // { inherit name buildCommand; });

  writeText = name: content: runCommand name { inherit content; passAsFile = [ "content" ]; } "cp $contentPath $out";

  # A build sees only the programs and the libraries of the packages that it declares.
  hostPackages = lib.mapAttrs (
    name: package:
    runCommand name { inherit (package) version; } (
      "mkdir -p $out/bin $out/lib/pkgconfig\n"
      + lib.concatLines (lib.mapAttrsToList (path: target: "ln -s ${target} $out/${path}") package.links)
    )
  ) host.packages;

  # A package that only the guests of `make vm` use, or that is never built. Its output is a link to /usr.
  otherPackage = name: runCommand name { meta.mainProgram = name; } "ln -s /usr $out";

  buildRustPackage =
    arguments:
    let
      locked = (lib.importTOML arguments.cargoLock.lockFile).package;
      foreign = lib.filter (package: lib.hasPrefix "git+" (package.source or "")) locked;
      compiled = {
        nativeBuildInputs = arguments.nativeBuildInputs ++ [ self.rustc self.binutils ];
        inherit (host) crates gcc;
      };
      linked = {
        buildCommand = "mkdir -p $out/bin && ln -s ${host.binaries}/${arguments.meta.mainProgram} $out/bin";
        # With new binaries, the configurations are checked again.
        inherit (host) binariesModified;
      };
    in
    assert lib.assertMsg (foreign == [ ])
      "a git dependency needs a hash that cannot be computed offline: ${toString (map (p: p.name) foreign)}";
    mkDerivation (arguments // (if host ? binaries then linked else compiled));

  # JSON is valid YAML. But the gateway expands only unquoted variables, which nixpkgs writes in block style.
  toYaml =
    indent: value:
    let
      entry = key: inner: "\n${indent}${builtins.toJSON key}: ${toYaml "${indent}  " inner}";
    in
    if !lib.hasInfix "\${" (builtins.toJSON value) || lib.isList value then
      builtins.toJSON value
    else if lib.isAttrs value then
      lib.concatStrings (lib.mapAttrsToList entry value)
    else
      value;

  yaml = {
    # As in nixpkgs, the type allows any YAML value.
    type =
      let
        value = lib.types.nullOr (
          lib.types.oneOf (with lib.types; [ bool int float str path (attrsOf value) (listOf value) ])
        ) // { description = "YAML value"; };
      in
      value;
    # nixpkgs begins the file with this directive.
    generate = name: value: writeText name "%YAML 1.1\n---\n${toYaml "" value}\n";
  };
in
lib.genAttrs [ "curl" "installShellFiles" "iproute2" "jq" "libbpf" "systemd" "util-linux" ] otherPackage
// hostPackages
// {
  inherit lib runCommand writeText;
  pkgs = self;
  buildPackages = self;
  callPackage = lib.callPackageWith self;
  stdenv = rec {
    hostPlatform = lib.systems.elaborate system;
    buildPlatform = hostPlatform;
  };
  python3 = hostPackages.python3 // { withPackages = _: hostPackages.python3; };
  rustc = hostPackages.rustc // { inherit (self) llvmPackages; };
  rustPlatform = { inherit buildRustPackage; };
  llvmPackages = { clang-unwrapped = hostPackages.clang; inherit (hostPackages) llvm; };
  formats.yaml = { }: yaml;
  testers.runNixOSTest = import ./nixos/test.nix { inherit lib; };
}
