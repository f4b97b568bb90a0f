# The shell of `nix develop`, with the compiler that builds the packages.
pkgs:
let
  rust = import ./rust.nix pkgs;
in
pkgs.mkShell {
  inputsFrom = [ pkgs.bulkhead-probe ];
  env = pkgs.bulkhead-probe.bpfVariables // {
    NIX_SET_BUILD_ID = "1";
    # rust-analyzer would otherwise read the standard library of the default compiler.
    RUST_SRC_PATH = rust.rustPlatform.rustLibSrc;
  };
  packages = [
    pkgs.bpftools
    pkgs.kubernetes-helm
    pkgs.nodejs_26
    pkgs.rust-analyzer
    rust.clippy
    rust.rustfmt
  ];
}
