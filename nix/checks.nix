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
  rust = import ./rust.nix pkgs;

  cargo =
    name: tools:
    import ./script.nix { inherit lib; } pkgs.bulkhead-probe {
      inherit name tools;
      purpose = "checks";
      script = "bash ${./check.sh} ${name}";
    };

  # The findings of a linter are about the source, so one architecture is enough.
  lints = lib.optionalAttrs pkgs.stdenv.hostPlatform.isx86_64 {
    format = cargo "format" [ rust.rustfmt ];
    lint = cargo "lint" [ rust.clippy ];
    docs = cargo "docs" [ ];
    chart = pkgs.runCommand "bulkhead-chart" { nativeBuildInputs = [ pkgs.kubernetes-helm ]; } ''
      bash ${./check.sh} chart ${../helm/bulkhead}
      touch $out
    '';
  };

  # Each .nix file in vm-tests is a scenario. As in a user's test, its nodes have a read-only `pkgs` without Bulkhead.
  scenarios = lib.mapAttrs' (file: _: {
    name = "vm-${lib.removeSuffix ".nix" file}";
    value = pkgs.testers.runNixOSTest {
      imports = [ (../vm-tests + "/${file}") ];
      node.specialArgs.bulkhead = self;
      defaults.virtualisation.diskSize = 2048;
      # qemu uses KVM where the builder has it, and otherwise emulates the CPU.
      requiredFeatures.kvm = false;
      # A newer type checker must not fail a scenario.
      skipTypeCheck = true;
    };
  }) (lib.filterAttrs (file: _: lib.hasSuffix ".nix" file) (builtins.readDir ../vm-tests));
in
scenarios
// lints
// {
  inherit (pkgs) bulkhead-gateway bulkhead-probe bulkhead-loadgen;
  modules = import ./module-check.nix { inherit self nixpkgs pkgs; };
  tests = cargo "tests" [ ];

  contents = pkgs.runCommand "bulkhead-contents" { nativeBuildInputs = [ pkgs.binutils ]; } ''
    bash ${./check.sh} contents gateway ${pkgs.bulkhead-gateway} ${notices pkgs.bulkhead-gateway}
    bash ${./check.sh} contents probe ${pkgs.bulkhead-probe} ${notices pkgs.bulkhead-probe}
    touch $out
  '';
}
