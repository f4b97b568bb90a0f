#!/usr/bin/env bash
# Builds the Debian package from the gateway and the probe in BIN_DIR. Usage: deb.sh BIN_DIR OUT_DIR
# [DPKG_DEB_OPTION...]
#
# It uses dpkg-deb, which every Debian has, so the tests can build the package in seconds without compiling cargo-deb.
# The package is reproducible if SOURCE_DATE_EPOCH is set. The publisher sets DEBFULLNAME and DEBEMAIL.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
programs=$(realpath "$1")
out=$(realpath "$2")
shift 2
need dpkg-shlibdeps dpkg-dev "listing the package's library dependencies" ||
    fail "dpkg-shlibdeps is missing: build the .deb on Debian or a derivative"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
stage=$work/debian/bulkhead
mkdir -p "$stage/DEBIAN"
cd "$ROOT/packaging/deb"

put() { # put MODE PATH FILE...
    local mode=$1 path=$2
    shift 2
    install -D -m "$mode" -t "$stage/$path" "$@"
}
put 755 usr/bin "$programs/gateway" "$programs/probe"
put 644 usr/lib/systemd/system bulkhead-*.service bulkhead-*.socket
put 644 etc/bulkhead gateway.yaml probe.yaml
put 644 usr/share/doc/bulkhead copyright
# Messages and links name pages by their paths in the repository. The manual also links to the files outside of docs.
manual=(docs README.md ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE nix/README.md
    helm/bulkhead/{README.md,files/rules,files/dashboards} unprivileged-gateway/convert/src/verified_connections.txt)
(cd "$ROOT" && find "${manual[@]}" -type f -exec install -D -m 644 {} "$stage/usr/share/doc/bulkhead/{}" \;)
install -D -m 644 sysusers.conf "$stage/usr/lib/sysusers.d/bulkhead.conf"
install -D -m 644 sysctl.conf "$stage/usr/lib/sysctl.d/60-bulkhead.conf"
for program in gateway probe; do
    "$programs/$program" man "$work/man"
    for shell in "bash:bash-completion/completions/$program" "fish:fish/vendor_completions.d/$program.fish" \
        "zsh:zsh/vendor-completions/_$program"; do
        install -D -m 644 <("$programs/$program" completions "${shell%%:*}") "$stage/usr/share/${shell#*:}"
    done
done
gzip -9n "$work"/man/*
put 644 usr/share/man/man1 "$work"/man/*.1.gz
put 644 usr/share/man/man8 "$work"/man/*.8.gz
python3 -B "$ROOT/scripts/notices.py" gateway probe | gzip -9n >"$stage/usr/share/doc/bulkhead/NOTICES.gz"
gzip -9n <"$ROOT/CHANGELOG.md" >"$stage/usr/share/doc/bulkhead/changelog.gz"

# dpkg-shlibdeps must run in a source package.
touch "$work/debian/control"
# Debian's libraries come first, because a compiler from elsewhere may have put its own libgcc_s on the loader's path.
multiarch=$(dpkg-architecture --query DEB_HOST_MULTIARCH)
libraries=$(cd "$work" && dpkg-shlibdeps -l"/lib/$multiarch" -O "$stage/usr/bin/gateway" "$stage/usr/bin/probe" |
    sed -n 's/^shlibs:Depends=//p')
[ -n "$libraries" ] || fail "dpkg-shlibdeps found no library dependencies of $programs/gateway"
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml")

put 755 DEBIAN postinst prerm postrm
(cd "$stage" && find etc -type f -printf '/%p\n' | sort) >"$stage/DEBIAN/conffiles"
(cd "$stage" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$stage/DEBIAN/md5sums"
sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$(dpkg --print-architecture)/" -e "s/@LIBRARIES@/$libraries/" \
    -e "s/@MAINTAINER@/${DEBFULLNAME:-Bulkhead} <${DEBEMAIL:-bulkhead@localhost}>/" \
    -e "s/@SIZE@/$(du -k --apparent-size -s "$stage" | cut -f1)/" control >"$stage/DEBIAN/control"
dpkg-deb --root-owner-group "$@" --build "$stage" "$out"
