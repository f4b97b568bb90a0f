# Builds one program of the workspace.
{
  lib,
  buildPackages,
  rustPlatform,
  rustc,
  stdenv,
  installShellFiles,
  libbpf,
  openssl,
  pkg-config,
  zlib,
  zstd,
  # The cargo package, and the name of its binary.
  package,
  program ? package,
  description,
}:
let
  workspace = (lib.importTOML ../Cargo.toml).workspace.package;
  # These tools run during the build. nixpkgs selects the builder's package by itself only in `nativeBuildInputs`.
  inherit (buildPackages) llvmPackages;
  # The wrapped clang adds flags that the bpf target rejects. The unwrapped one finds only its own headers, so libbpf's
  # are added.
  bpfVariables = {
    CLANG = lib.getExe' llvmPackages.clang-unwrapped "clang";
    LLVM_STRIP = lib.getExe' llvmPackages.llvm "llvm-strip";
    C_INCLUDE_PATH = "${lib.getDev libbpf}/include";
  };
in
assert lib.assertMsg (lib.versionAtLeast (rustc.version or workspace.rust-version) workspace.rust-version)
  ("Bulkhead needs Rust ${workspace.rust-version}, but this nixpkgs has ${rustc.version}: "
    + "update it, or build with the flake's own nixpkgs (docs/guides/nix.md)");
rustPlatform.buildRustPackage {
  pname = "bulkhead-${program}";
  inherit (workspace) version;
  src = import ./source.nix { inherit lib; };
  # Every dependency comes from the registry, so the lock file is all that is needed to fetch them.
  cargoLock.lockFile = ../Cargo.lock;
  cargoBuildFlags = [ "-p" package "--bin" program ];
  nativeBuildInputs = [ installShellFiles pkg-config ];
  # Since 26.11, nixpkgs makes crates link its libraries instead of their bundled copies.
  buildInputs = [ openssl zlib zstd ];
  # The script begins with `#!/usr/bin/env`, which a build's sandbox lacks.
  postPatch = ''
    patchShebangs --build "$cargoDepsCopy"/rdkafka-sys-*/librdkafka/configure
  '';
  # A cross-compiled program cannot be run to generate its man pages.
  postInstall = lib.optionalString (program != "loadgen" && stdenv.buildPlatform.canExecute stdenv.hostPlatform) ''
    $out/bin/${program} man man
    installManPage man/*
    installShellCompletion --cmd ${program} --bash <($out/bin/${program} completions bash) \
      --fish <($out/bin/${program} completions fish) --zsh <($out/bin/${program} completions zsh)
  '';
  # `checks.tests` runs the unit tests.
  doCheck = false;
  # A profile identifies a program by its build ID, which the linker of nixpkgs writes only on request.
  env = { NIX_SET_BUILD_ID = "1"; } // lib.optionalAttrs (program == "probe") bpfVariables;
  passthru = { inherit bpfVariables; };
  meta = {
    inherit description;
    license = lib.licenses.asl20;
    mainProgram = program;
    platforms = lib.platforms.linux;
  };
}
