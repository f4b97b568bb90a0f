# Checks that the example of every option gives valid configurations, and that the templates evaluate.
{
  self,
  nixpkgs,
  pkgs,
}:
let
  inherit (nixpkgs) lib;
  inherit (lib) mkOption types;

  # These are the options of NixOS that the checks need. The rest would take seconds for each example.
  partOfNixos = {
    options.assertions = mkOption { type = types.listOf types.raw; };
    options.system.checks = mkOption { type = types.listOf types.package; };
    options.systemd.services.bulkhead-gateway.environment = mkOption { type = types.attrsOf types.str; default = { }; };
    options.users.groups = mkOption { type = types.raw; };
    config.users.groups = lib.mkForce { nginx.name = "nginx"; };
    config._module = { args = { inherit pkgs; }; check = false; };
  };
  evaluate =
    settings:
    lib.evalModules { modules = [ ../nixos-modules partOfNixos settings { services.bulkhead.enable = true; } ]; };

  allOptions =
    options:
    lib.concatMap (option: [ option ] ++ allOptions (option.type.getSubOptions option.loc)) (
      lib.collect lib.isOption (removeAttrs options [ "_module" ])
    );
  withExamples = lib.filter (option: option ? example) (allOptions (evaluate { }).options.services);

  checksOfExample =
    option:
    let
      name = lib.showOption option.loc;
      # This example names a file of the user's.
      isFile = option.example == lib.literalExpression "./gateway.yaml";
      value = if isFile then ../packaging/deb/gateway.yaml else option.example;
      inherit (evaluate (lib.setAttrByPath option.loc value)) config;
      failed = lib.filter (it: !it.assertion) config.assertions;
    in
    assert lib.assertMsg (failed == [ ]) "the example of ${name} is refused: ${(lib.head failed).message}";
    config.system.checks;

  template = (import ./template/flake.nix).outputs { inherit nixpkgs; bulkhead = self; };
  edges = (import ./template-edges/flake.nix).outputs { inherit nixpkgs; bulkhead = self; };
  # These machines have no disks yet, so only their units can be evaluated.
  units = lib.mapAttrs (_: it: it.config.systemd.services.bulkhead-gateway.serviceConfig) edges.nixosConfigurations;
  machine = template.packages.${pkgs.stdenv.hostPlatform.system}.default;
  checks =
    lib.concatMap checksOfExample withExamples
    ++ lib.concatMap (file: (evaluate file).config.system.checks) [
      ./template/bulkhead.nix
      ./template-edges/core.nix
      ./template-edges/box.nix
    ];
in
# The machines are evaluated but not built.
builtins.deepSeq [ machine.drvPath (builtins.toJSON units) ] (
  pkgs.runCommand "bulkhead-modules" { inherit checks; } "touch $out"
)
