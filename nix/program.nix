# Builds one program of the workspace.
{
  lib,
  rustPlatform,
  rustc,
  stdenv,
  installShellFiles,
  llvmPackages,
  libbpf,
  openssl,
  pkg-config,
  # The cargo package, and the name of its binary.
  package,
  program ? package,
  description,
  # The directory with the man pages and shell completions. If it is null, the program generates them.
  pages ? null,
}:
let
  workspace = (lib.importTOML ../Cargo.toml).workspace.package;
in
assert lib.assertMsg (lib.versionAtLeast (rustc.version or workspace.rust-version) workspace.rust-version)
  ("Bulkhead needs Rust ${workspace.rust-version}, but this nixpkgs has ${rustc.version}: "
    + "use a newer nixpkgs (nix flake update, or inputs.nixpkgs.follows)");
rustPlatform.buildRustPackage {
  pname = "bulkhead-${program}";
  inherit (workspace) version;
  src = import ./source.nix { inherit lib; };
  # Every dependency comes from the registry, so the lock file is all that is needed to fetch them.
  cargoLock.lockFile = ../Cargo.lock;
  cargoBuildFlags = [ "-p" package "--bin" program ];
  nativeBuildInputs = [ installShellFiles pkg-config ];
  buildInputs = [ openssl ];
  # A cross-compiled gateway cannot be run to generate its man pages.
  postInstall =
    if pages != null then
      ''
        installManPage ${pages}/*.8
        installShellCompletion ${pages}/${program}.bash ${pages}/${program}.fish ${pages}/_${program}
      ''
    else
      lib.optionalString (program == "gateway" && stdenv.buildPlatform.canExecute stdenv.hostPlatform) ''
        $out/bin/gateway man man
        installManPage man/*.1
        installShellCompletion --cmd gateway --bash <($out/bin/gateway completions bash) \
          --fish <($out/bin/gateway completions fish) --zsh <($out/bin/gateway completions zsh)
      '';
  # `checks.tests` runs the tests of the whole workspace at once.
  doCheck = false;
  env = {
    # The wrapped clang adds flags that the bpf target rejects. The unwrapped one finds only its own headers, so
    # libbpf's are added.
    CLANG = lib.getExe' llvmPackages.clang-unwrapped "clang";
    LLVM_STRIP = lib.getExe' llvmPackages.llvm "llvm-strip";
    C_INCLUDE_PATH = "${lib.getDev libbpf}/include";
  };
  meta = {
    inherit description;
    license = lib.licenses.asl20;
    mainProgram = program;
    platforms = lib.platforms.linux;
  };
}
