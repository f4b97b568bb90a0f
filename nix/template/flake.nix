{
  description = "A NixOS machine that runs the Bulkhead probe and gateway";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.11";
  # Write the address of Bulkhead's repository here, such as "git+file:///srv/bulkhead".
  inputs.bulkhead.url = "bulkhead";

  outputs =
    { nixpkgs, bulkhead, ... }:
    let
      inherit (nixpkgs) lib;
      withBulkhead =
        modules: lib.nixosSystem { modules = [ bulkhead.nixosModules.default ./bulkhead.nix ] ++ modules; };
    in
    {
      nixosConfigurations = lib.optionalAttrs (builtins.pathExists ./configuration.nix) {
        node = withBulkhead [ ./configuration.nix ];
      };

      packages = lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (system: {
        default = (withBulkhead [ ./virtual-machine.nix { nixpkgs.hostPlatform = system; } ]).config.system.build.vm;
      });
    };
}
