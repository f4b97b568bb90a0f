{
  description = "Bulkhead: a telemetry appliance";
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  # Wiring only: packages and checks are in ./nix, the services in ./nixos-modules, the scenarios in ./vm-tests.
  outputs =
    { self, nixpkgs }:
    let
      inherit (nixpkgs) lib;
      overlay = import ./nix/overlay.nix;
      each =
        make:
        lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (
          system:
          make (import nixpkgs {
            inherit system;
            overlays = [ overlay ];
          })
        );
      # Importing a module is enough: it brings the packages.
      withPackages = module: {
        imports = [ module ];
        nixpkgs.overlays = [ overlay ];
      };
    in
    {
      overlays.default = overlay;

      packages = each (
        pkgs:
        {
          default = pkgs.bulkhead-gateway;
          gateway = pkgs.bulkhead-gateway;
          probe = pkgs.bulkhead-probe;
          loadgen = pkgs.bulkhead-loadgen;
          options = pkgs.callPackage ./nix/options.nix { };
        }
        // import ./nix/images.nix { inherit (pkgs) lib dockerTools systemd bulkhead-gateway bulkhead-probe; }
      );

      nixosModules = {
        default = withPackages ./nixos-modules;
        gateway = withPackages ./nixos-modules/gateway.nix;
        probe = withPackages ./nixos-modules/probe.nix;
      };

      checks = each (pkgs: import ./nix/checks.nix { inherit lib pkgs; });

      devShells = each (pkgs: {
        default = pkgs.mkShell {
          inputsFrom = [ pkgs.bulkhead-probe ];
          inherit (pkgs.bulkhead-probe) CLANG LLVM_STRIP C_INCLUDE_PATH;
          packages = [
            pkgs.bpftools
            pkgs.clippy
            pkgs.kubernetes-helm
            pkgs.nodejs
            pkgs.rust-analyzer
            pkgs.rustfmt
          ];
        };
      });

      formatter = each (pkgs: pkgs.nixfmt-tree);
    };
}
