# The overlay that defines all packages, and builds them with the nixpkgs to which it is applied.
final: _:
let
  rust = import ./rust.nix final;
  program = arguments: final.callPackage ./program.nix ({ inherit (rust) rustPlatform rustc; } // arguments);
in
{
  bulkhead-gateway = program {
    package = "gateway";
    description = "Telemetry gateway that syncs data to disk before acknowledging it";
  };
  # This build needs half the memory.
  bulkhead-gateway-lean = final.bulkhead-gateway.overrideAttrs { cargoBuildType = "lean"; };
  # This build is hardly optimised, like that of `make run`. The C library can fortify only optimised code.
  bulkhead-gateway-quick = final.bulkhead-gateway.overrideAttrs {
    cargoBuildType = "quick";
    hardeningDisable = [ "fortify" ];
  };
  bulkhead-gateway-pgo = final.callPackage ./pgo.nix {
    inherit (final) bulkhead-gateway;
    inherit (rust) rustc;
  };
  bulkhead-probe = program {
    package = "privileged-probe";
    program = "probe";
    description = "Stack sampler and log file reader for the Bulkhead gateway";
  };
  bulkhead-loadgen = program {
    package = "loadgen";
    description = "Telemetry load generator, with mock backends that count received records";
  };
}
