# Builds the gateway with full LTO and profile-guided optimisation. The training runs inside the sandbox and needs two
# CPUs. Its result varies a little, so the program is reproducible bit for bit only if `profile` is given.
{
  lib,
  bulkhead-gateway,
  python3,
  rustc,
  snappy,
  util-linux,
  # A file that scripts/pgo.sh has written for the same sources and compiler.
  profile ? null,
}:
bulkhead-gateway.overrideAttrs (old: {
  src = import ./source.nix { inherit lib; purpose = "training"; };
  cargoBuildType = "optimised";
  nativeBuildInputs = old.nativeBuildInputs ++ [ python3 rustc.llvmPackages.llvm util-linux ];
  env =
    old.env
    // old.passthru.bpfVariables
    // { BULKHEAD_LIBSNAPPY = "${lib.getLib snappy}/lib/libsnappy.so"; }
    // lib.optionalAttrs (profile != null) { PGO_PROFILE = "${profile}"; };
  buildPhase = ''
    runHook preBuild
    bash scripts/pgo.sh --offline
    runHook postBuild
  '';
})
