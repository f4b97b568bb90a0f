# The checks of `nix flake check`: the packages, the modules, the VM tests, and the unit tests that depend only on their
# own inputs. The commands that `make lint` shares are in check.sh.
{
  self,
  nixpkgs,
  pkgs,
}:
let
  inherit (nixpkgs) lib;
  notices = import ./notices.nix { inherit lib pkgs; };

  cargo =
    name: tools:
    import ./script.nix { inherit lib; } pkgs.bulkhead-probe {
      inherit name tools;
      purpose = "checks";
      script = "bash ${./check.sh} ${name}";
    };

  # What a linter reports changes with its version, so it runs only in the version that the project uses. Its findings
  # are about the source, so one architecture is enough.
  linted =
    name: tool: version: check:
    if lib.versions.majorMinor tool.version == version && pkgs.stdenv.hostPlatform.isx86_64 then
      check
    else
      lib.trace "SKIP ${name}: it needs ${lib.getName tool} ${version} on x86-64; `make lint` runs it" (
        pkgs.runCommand "bulkhead-${name}-skipped" { } "touch $out"
      );
  rustVersion = (lib.importTOML ../Cargo.toml).workspace.metadata.toolchain;
  helmVersion = "4.2";

  # Each .nix file in vm-tests is a scenario. As in a user's test, its nodes have a read-only `pkgs` without Bulkhead.
  scenarios = lib.mapAttrs' (file: _: {
    name = "vm-${lib.removeSuffix ".nix" file}";
    value = pkgs.testers.runNixOSTest {
      imports = [ (../vm-tests + "/${file}") ];
      node.specialArgs.bulkhead = self;
      defaults.virtualisation.diskSize = 2048;
      # A newer type checker must not fail a scenario.
      skipTypeCheck = true;
    };
  }) (lib.filterAttrs (file: _: lib.hasSuffix ".nix" file) (builtins.readDir ../vm-tests));
in
scenarios
// {
  inherit (pkgs) bulkhead-gateway bulkhead-probe bulkhead-loadgen;
  modules = import ./module-check.nix { inherit self nixpkgs pkgs; };
  tests = cargo "tests" [ ];

  contents = pkgs.runCommand "bulkhead-contents" { nativeBuildInputs = [ pkgs.binutils ]; } ''
    bash ${./check.sh} contents gateway ${pkgs.bulkhead-gateway} ${notices pkgs.bulkhead-gateway}
    bash ${./check.sh} contents probe ${pkgs.bulkhead-probe} ${notices pkgs.bulkhead-probe}
    touch $out
  '';

  format = linted "format" pkgs.rustfmt rustVersion (cargo "format" [ pkgs.rustfmt ]);
  lint = linted "lint" pkgs.clippy rustVersion (cargo "lint" [ pkgs.clippy ]);
  docs = linted "docs" pkgs.rustc rustVersion (cargo "docs" [ ]);
  chart = linted "chart" pkgs.kubernetes-helm helmVersion (
    pkgs.runCommand "bulkhead-chart" { nativeBuildInputs = [ pkgs.kubernetes-helm ]; } ''
      bash ${./check.sh} chart ${../helm/bulkhead}
      touch $out
    ''
  );
}
