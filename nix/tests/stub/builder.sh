# Builds a derivation of the stub under the conditions of nixpkgs 26.11, as far as they differ from Debian's: only
# declared programs and libraries can be found, crates must use those libraries, and GNU ld links without a build ID.
# shellcheck shell=bash disable=SC2154,SC2086 # Nix passes attributes as variables, and lists as words
set -euo pipefail

PATH=$basePrograms
export PKG_CONFIG_LIBDIR=/nonexistent SSL_CERT_FILE=/no-cert-file.crt SOURCE_DATE_EPOCH=315532800
for input in ${nativeBuildInputs:-}; do PATH=$input/bin:$PATH; done
for input in ${buildInputs:-}; do PKG_CONFIG_LIBDIR+=:$input/lib/pkgconfig; done

runHook() { eval "${!1:-}"; }

installManPage() {
    for page; do install -D -m 644 -t "$out/share/man/man${page##*.}" "$page"; done
}

installShellCompletion() {
    local -A directory=([bash]=bash-completion/completions [fish]=fish/vendor_completions.d [zsh]=zsh/site-functions)
    local command
    while [ $# -gt 0 ]; do
        case $1 in
        --cmd) shift && command=$1 ;;
        --*) install -D -m 644 "$2" "$out/share/${directory[${1#--}]}/$command" && shift ;;
        esac
        shift
    done
}

prepare_rust() {
    local build_id=none
    if [ "${NIX_SET_BUILD_ID:-}" = 1 ]; then build_id=sha1; fi
    mkdir compiler .cargo
    printf '#!/bin/sh\nexec %s "$@" -fuse-ld=bfd -Wl,--build-id=%s\n' "$gcc" "$build_id" >compiler/cc
    chmod +x compiler/cc
    PATH=$PWD/compiler:$PATH

    target=$(rustc --print host-tuple)
    cat >.cargo/config.toml <<END
source.crates-io.replace-with = "vendored"
source.vendored.directory = "$crates"
target.$target.rustflags = ["-Cforce-frame-pointers=yes"]
END
    export OPENSSL_NO_VENDOR=1 ZSTD_SYS_USE_PKG_CONFIG=1 LIBZ_SYS_STATIC=0 SYSTEM_DEPS_BUILD_INTERNAL=never
    export AWS_LC_SYS_USE_SYSTEM=1 LIBSQLITE3_SYS_USE_PKG_CONFIG=1

    cp -r "$src" source
    chmod -R u+w source
    cd source
}

build_rust() {
    cargo build -j "$NIX_BUILD_CORES" --target "$target" --offline --profile "$cargoBuildType" $cargoBuildFlags
}

install_rust() {
    for file in "target/$target/$cargoBuildType"/*; do
        if [ -f "$file" ] && [ -x "$file" ]; then install -D -t "$out/bin" "$file"; fi
    done
    runHook postInstall
    strip --strip-debug "$out"/bin/*
}

if [ -n "${buildCommand:-}" ]; then
    eval "$buildCommand"
else
    : "${cargoBuildType:=release}"
    prepare_rust
    eval "${buildPhase:-build_rust}"
    eval "${installPhase:-install_rust}"
fi
