# Builds the gateway with full LTO and profile-guided optimisation. The training runs inside the sandbox and needs two
# CPUs. Its result varies a little, so the program is reproducible bit for bit only if `profile` is given.
{
  lib,
  bulkhead-gateway,
  python3,
  rustc,
  util-linux,
  # A file that scripts/pgo.sh has written for the same sources and compiler.
  profile ? null,
}:
let
  # These are the packages of scripts/requirements.txt that the benchmarks import.
  python = python3.withPackages (it: [ it.cramjam it.opentelemetry-proto it.proto-plus it.protobuf ]);
in
bulkhead-gateway.overrideAttrs (old: {
  src = import ./source.nix { inherit lib; purpose = "training"; };
  cargoBuildType = "optimised";
  nativeBuildInputs = old.nativeBuildInputs ++ [ rustc.llvmPackages.llvm util-linux ];
  env =
    old.env
    // old.passthru.bpfVariables
    // { PYTHON = "${python}/bin/python3"; }
    // lib.optionalAttrs (profile != null) { PGO_PROFILE = "${profile}"; };
  buildPhase = ''
    runHook preBuild
    bash scripts/pgo.sh --offline
    runHook postBuild
  '';
})
