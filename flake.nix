{
  description = "Bulkhead: a telemetry appliance";
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.11";

  # Packages and checks are defined in ./nix, services in ./nixos-modules, and VM tests in ./vm-tests.
  outputs =
    { self, nixpkgs }:
    let
      inherit (nixpkgs) lib;
      overlay = import ./nix/overlay.nix;
      forEachSystem = make: lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (system: make (packagesOf system));
      # The overlay changes no package of nixpkgs, so nixpkgs need not be evaluated again with it.
      packagesOf =
        system:
        let
          pkgs = nixpkgs.legacyPackages.${system};
        in
        lib.fix (final: pkgs // overlay final pkgs);
    in
    {
      overlays.default = overlay;

      packages = forEachSystem (
        pkgs:
        {
          default = pkgs.bulkhead-gateway;
          gateway = pkgs.bulkhead-gateway;
          gateway-lean = pkgs.bulkhead-gateway-lean;
          gateway-quick = pkgs.bulkhead-gateway-quick;
          gateway-pgo = pkgs.bulkhead-gateway-pgo;
          probe = pkgs.bulkhead-probe;
          loadgen = pkgs.bulkhead-loadgen;
          options = import ./nix/options.nix { inherit lib pkgs; };
        }
        // import ./nix/images.nix { inherit lib pkgs; }
      );

      nixosModules = import ./nix/modules.nix { inherit (self) packages; };

      templates.default = {
        path = ./nix/template;
        description = "A NixOS machine that runs the Bulkhead probe and gateway";
        welcomeText = builtins.readFile ./nix/template/README.md;
      };
      templates.edges = {
        path = ./nix/template-edges;
        description = "Several NixOS machines that send their telemetry to one Bulkhead core";
        welcomeText = builtins.readFile ./nix/template-edges/README.md;
      };

      checks = forEachSystem (pkgs: import ./nix/checks.nix { inherit self nixpkgs pkgs; });

      devShells = forEachSystem (pkgs: { default = import ./nix/shell.nix pkgs; });

      formatter = forEachSystem (pkgs: pkgs.nixfmt-tree);
    };
}
