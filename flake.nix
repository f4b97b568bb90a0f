{
  description = "Bulkhead: a telemetry appliance";
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  # Packages and checks are defined in ./nix, services in ./nixos-modules, and VM tests in ./vm-tests.
  outputs =
    { self, nixpkgs }:
    let
      inherit (nixpkgs) lib;
      overlay = import ./nix/overlay.nix;
      forEachSystem =
        make:
        lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (
          system:
          make (import nixpkgs {
            inherit system;
            overlays = [ overlay ];
          })
        );
      # Each module adds the overlay, so users only need to import it.
      withPackages = module: {
        imports = [ module ];
        nixpkgs.overlays = [ overlay ];
      };
    in
    {
      overlays.default = overlay;

      packages = forEachSystem (
        pkgs:
        {
          default = pkgs.bulkhead-gateway;
          gateway = pkgs.bulkhead-gateway;
          gateway-pgo = pkgs.bulkhead-gateway-pgo;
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

      checks = forEachSystem (pkgs: import ./nix/checks.nix { inherit lib pkgs; });

      devShells = forEachSystem (pkgs: {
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

      formatter = forEachSystem (pkgs: pkgs.nixfmt-tree);
    };
}
