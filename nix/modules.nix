# The modules that the flake exports: those of ../nixos-modules, together with the flake's own packages.
#
# These packages are built with the locked nixpkgs, so the version of the user's NixOS cannot break their build. A
# package that the user's own overlay defines under the same name takes precedence.
{ packages }:
let
  packageFor =
    pkgs: name:
    let
      inherit (pkgs.stdenv) buildPlatform hostPlatform;
    in
    if packages ? ${hostPlatform.system} && buildPlatform.system == hostPlatform.system then
      packages.${hostPlatform.system}.${name}
    else
      # The flake has no packages for other systems, and none that are cross-compiled.
      (import ./overlay.nix pkgs pkgs)."bulkhead-${name}";

  overlay = final: previous: {
    bulkhead-gateway = previous.bulkhead-gateway or (packageFor final "gateway");
    bulkhead-gateway-lean = previous.bulkhead-gateway-lean or (import ./overlay.nix final final).bulkhead-gateway-lean;
    bulkhead-probe = previous.bulkhead-probe or (packageFor final "probe");
    bulkhead-loadgen = previous.bulkhead-loadgen or (packageFor final "loadgen");
    bulkhead-gateway-pgo =
      previous.bulkhead-gateway-pgo
        or ((packageFor final "gateway-pgo").override { inherit (final) bulkhead-gateway; });
  };

  # Lets a configuration name `pkgs.bulkhead-gateway`. Where `pkgs` is read-only, as in a NixOS test, this option is not
  # a list and rejects every definition.
  withOverlay =
    { lib, options, ... }:
    {
      key = "bulkhead#overlay";
      config.nixpkgs.overlays = lib.mkIf (options.nixpkgs.overlays.type.name == "listOf") (lib.mkBefore [ overlay ]);
    };

  service =
    name:
    { lib, pkgs, ... }:
    {
      # With a key, a module that is imported twice is applied once.
      key = "bulkhead#${name}";
      imports = [
        (../nixos-modules + "/${name}.nix")
        withOverlay
      ];
      # This priority replaces the option's default, and yields to `mkDefault`.
      config.services.bulkhead.${name}.package = lib.mkOverride 1400 (
        pkgs."bulkhead-${name}" or (packageFor pkgs name)
      );
    };
in
rec {
  gateway = service "gateway";
  probe = service "probe";
  default.imports = [
    gateway
    probe
    ../nixos-modules/appliance.nix
  ];
}
