#!/usr/bin/env bash
# `make dist` builds the release files in target/dist: the binaries, the .deb, an SBOM and checksums.
# `make deb` builds only the .deb, for Debian 12 or later.
# `make static` builds an archive with a statically linked gateway and probe, and their licences.
# `make dist-check` builds the release files in two directories and compares their checksums.
#
# Except with `make deb`, the gateway is built by pgo.sh, and its profile is kept as gateway.profdata.
#
# The build is reproducible for the same sources, compiler, C library and PGO_PROFILE. Paths are remapped, the date is
# that of the last commit, and `clean` passes on only a few environment variables. For a quicker, partial build, set
# PROGRAMS="probe loadgen" and PROFILE=ci.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need python3 python3 "writing the SBOM" || fail "python3 is missing: apt-get install python3"
[ "${1:-}" != deb ] || PROFILE=${PROFILE:-release}
PROFILE=${PROFILE:-optimised}
PROGRAMS=${PROGRAMS:-gateway probe loadgen}
CARGO_TARGET_DIR=$(target_dir)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
export CARGO_TARGET_DIR SOURCE_DATE_EPOCH
cargo_home=${CARGO_HOME:-$HOME/.cargo}
dist=$ROOT/target/dist
# Naming the target keeps the flags away from macros, which cannot be linked statically.
host=$(rustc -vV | sed -n 's/^host: //p')

clean() {
    env -i PATH="$PATH" HOME="$HOME" LC_ALL=C TZ=UTC SOURCE_DATE_EPOCH="$SOURCE_DATE_EPOCH" \
        CARGO_TARGET_DIR="$CARGO_TARGET_DIR" CARGO_HOME="$cargo_home" RUSTUP_HOME="${RUSTUP_HOME:-$HOME/.rustup}" \
        ${RUSTUP_TOOLCHAIN:+RUSTUP_TOOLCHAIN="$RUSTUP_TOOLCHAIN"} ${link_statically:+OPENSSL_STATIC=1} "$@"
}

# The last matching rule applies, so the target directory comes after the directory that may contain it.
build() { # build DIRECTORY [RUSTC_FLAG]
    local sysroot flags program package command profile=${PGO_PROFILE:-$dist/gateway.profdata}
    sysroot=$(rustc --print sysroot)
    flags=("--remap-path-prefix=$sysroot=/rust" "--remap-path-prefix=$cargo_home=/cargo"
        "--remap-path-prefix=$ROOT=/bulkhead" "--remap-path-prefix=$CARGO_TARGET_DIR=/bulkhead/target")
    flags+=("${@:2}")
    cargo fetch --locked --target "$host"
    for program in $PROGRAMS; do
        package=$program
        [ "$program" != probe ] || package=privileged-probe
        # Build each program separately, because cargo would otherwise unify the features of shared dependencies.
        command=(cargo build --frozen --target "$host" --profile "$PROFILE" -p "$package" --bin "$program")
        if [ "$program $PROFILE" = "gateway optimised" ]; then
            # The training's packages are installed here, because `clean` hides the settings of pip and of proxies.
            # shellcheck disable=SC2119 # the lists are optional
            [ -e "$profile" ] || [ -n "${PYTHON:-}" ] || need_python ||
                fail "the packages of scripts/requirements.txt cannot be installed"
            command=(PGO_PROFILE="$profile" PYTHON="${PYTHON:-}" scripts/pgo.sh --offline)
        fi
        clean CARGO_ENCODED_RUSTFLAGS="$(IFS=$'\x1f' && printf '%s' "${flags[*]}")" \
            "CARGO_PROFILE_${PROFILE^^}_STRIP=debuginfo" \
            CFLAGS="-ffile-prefix-map=$cargo_home=/cargo -ffile-prefix-map=$ROOT=/bulkhead" \
            "${command[@]}"
        install -D -m 0755 "$CARGO_TARGET_DIR/$host/$PROFILE/$program" "$1/$program"
    done
}

package() {
    clean DEBFULLNAME="${DEBFULLNAME:-}" DEBEMAIL="${DEBEMAIL:-}" packaging/deb.sh "$dist" "$dist"
}

has_deb() { [[ " $PROGRAMS " == *" gateway "* && " $PROGRAMS " == *" probe "* ]]; }

make_all() {
    rm -rf "$dist"
    build "$dist"
    if has_deb; then
        package
    else
        printf 'skipping the .deb: it needs gateway and probe, but PROGRAMS is %s\n' "$PROGRAMS"
    fi
    # shellcheck disable=SC2086 # each program is a separate argument
    python3 -B scripts/sbom.py $PROGRAMS >"$dist/bulkhead.cdx.json"
    (cd "$dist" && sha256sum -- * >SHA256SUMS)
    cat "$dist/SHA256SUMS"
}

# The two builds use the same files, but with new timestamps, paths of different lengths, and different cargo homes.
check() {
    local work place
    work=$(mktemp -d "${TMPDIR:-/tmp}/dist-check.XXXXXX")
    # shellcheck disable=SC2064 # `work` is local, so it must be expanded now
    trap "rm -rf '$work'" EXIT
    for place in one another/and/deeper; do
        mkdir -p "$work/$place/sources" "$work/$place/cargo"
        git ls-files -z --cached --others --exclude-standard | tar --null -T - -cf - |
            tar -xmf - -C "$work/$place/sources"
        ln -s "$cargo_home"/* "$work/$place/cargo/"
    done
    for place in one another/and/deeper; do
        say "building in $place"
        env -u CARGO_TARGET_DIR CI= CARGO_HOME="$work/$place/cargo" PROFILE="$PROFILE" PROGRAMS="$PROGRAMS" \
            PGO_PROFILE="${PGO_PROFILE:-$work/gateway.profdata}" "$work/$place/sources/scripts/dist.sh"
    done
    say "comparing the builds"
    if diff "$work/one/sources/target/dist/SHA256SUMS" "$work/another/and/deeper/sources/target/dist/SHA256SUMS"; then
        printf 'both builds produced the same %s files\n' "$(wc -l <"$work/one/sources/target/dist/SHA256SUMS")"
    else
        trap - EXIT
        fail "two builds of the same sources differ; they are in $work"
    fi
}

case ${1:-} in
"") make_all ;;
deb)
    PROGRAMS="gateway probe"
    build "$dist"
    package
    ;;
static)
    PROGRAMS=${PROGRAMS% loadgen}
    link_statically=yes build "$CARGO_TARGET_DIR/static" -Ctarget-feature=+crt-static
    mkdir -p "$dist"
    cp LICENSE "$CARGO_TARGET_DIR/static"
    # shellcheck disable=SC2086 # each program is a separate argument
    python3 -B scripts/notices.py $PROGRAMS >"$CARGO_TARGET_DIR/static/NOTICES"
    # shellcheck disable=SC2086 # each program is a separate argument
    tar -C "$CARGO_TARGET_DIR/static" --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 \
        -czf "$dist/bulkhead-static-$(uname -m).tar.gz" $PROGRAMS LICENSE NOTICES
    ;;
check) check ;;
*) fail "unknown command $1; use deb, static or check" ;;
esac
