#!/usr/bin/env bash
# `make images` runs the Dockerfile's steps without Docker or a registry, and starts the images. It needs root.
#
# The two base images are replaced by stand-ins with the same names, built from Debian 13 and this machine's Rust. The
# programs are not optimised, so the images are only for testing. The real base images are not tested;
# `test_packaging.py` checks what the programs need from them.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
[ "$(id -u)" -eq 0 ] || fail "building images without Docker needs root"
need buildah buildah "building images" || fail "buildah is missing: apt-get install buildah"
need debootstrap debootstrap "the images' Debian" || fail "debootstrap is missing: apt-get install debootstrap"
need python3 python3 "finding a free port" || fail "python3 is missing: apt-get install python3"
need curl curl "querying the gateway" || fail "curl is missing: apt-get install curl"
CARGO_TARGET_DIR=$(target_dir)
base=$CARGO_TARGET_DIR/tools/debian-13
if [ ! -d "$base" ]; then
    mirror=$(debian_mirror) || fail "this machine has no Debian mirror; add one to /etc/apt/sources.list"
    rm -rf "$base.new" && mkdir -p "$base.new"
    debootstrap --variant=minbase trixie "$base.new" "$mirror" >/dev/null
    mv "$base.new" "$base"
fi
export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=${STORAGE_DRIVER:-overlay}
store=$CARGO_TARGET_DIR/images
work=$(mktemp -d)
images() { buildah --root "$store" --runroot "$work/run" "$@"; }
trap 'images rm --all >/dev/null 2>&1 || true; rm -rf "$work"' EXIT

# stand_in NAME DIRECTORY [COMMAND]: creates an image with the directory's contents, after running COMMAND in it.
stand_in() {
    local container
    container=$(images from scratch)
    images copy --quiet "$container" "$2" / >/dev/null
    images config --env PATH=/usr/local/rust/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
    # This halves the build time, and nothing in the Dockerfile depends on it.
    images config --env CARGO_PROFILE_OPTIMISED_OPT_LEVEL=0 --env CARGO_PROFILE_OPTIMISED_LTO=off "$container"
    [ -z "${3:-}" ] || images run --volume /etc/apt/apt.conf.d:/etc/apt/apt.conf.d:ro "$container" -- sh -c "$3"
    images commit --quiet --rm "$container" "$1" >/dev/null
}

rust=$(sed -n 's/^FROM \(rust:[^ ]*\) .*/\1/p' Dockerfile)
bare=$(sed -n 's/^FROM \(gcr.io[^ ]*\) .*/\1/p' Dockerfile | sort -u)
say "stand-ins for $rust and $bare"
cp -a "$base" "$work/rust"
mkdir -p "$work/rust/usr/local/rust"
cp -a "$(rustc --print sysroot)"/{bin,lib} "$work/rust/usr/local/rust/"
stand_in "docker.io/library/$rust" "$work/rust" \
    "apt-get update -q && apt-get install --yes -q --no-install-recommends build-essential ca-certificates"
# The runtime image gets only the files of Debian's C library and OpenSSL packages, and no shell.
mkdir "$work/bare"
chroot "$base" dpkg -L libc6 libgcc-s1 libssl3t64 libzstd1 zlib1g |
    sed -e 's#^/lib#/usr/lib#' -e 's#^/##' | grep '^usr/lib' |
    while read -r file; do [ ! -f "$base/$file" ] || printf '%s\n' "$file"; done |
    tar -C "$base" -cf - lib lib64 -T - | tar -C "$work/bare" -xf -
stand_in "$bare" "$work/bare"

for program in gateway probe loadgen; do
    say "image $program"
    images build --quiet --pull=never --network host --volume /etc/apt/apt.conf.d:/etc/apt/apt.conf.d:ro \
        --volume "${CARGO_HOME:-$HOME/.cargo}/registry:/root/.cargo/registry" --target "$program" \
        --tag "bulkhead-$program" .
    images from --quiet --pull=never --name "$program" "localhost/bulkhead-$program" >/dev/null
    images run "$program" -- "/usr/bin/$program" --version
    grep -q '^serde .*: MIT OR Apache-2.0' "$(images mount "$program")/usr/share/doc/bulkhead/NOTICES" ||
        fail "the image $program has no licence notices"
done

images run gateway -- /usr/bin/journalctl --version
[ -s "$(images mount gateway)/usr/share/doc/systemd/copyright" ] || fail "the gateway's image lacks systemd's licence"

say "starting the gateway image"
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
images run gateway -- /usr/bin/gateway run --http "127.0.0.1:$port" --otlp-grpc 127.0.0.1:0 --otlp-http 127.0.0.1:0 &
for _ in $(seq 100); do
    curl -sf "http://127.0.0.1:$port/-/ready" >/dev/null && break
    sleep 0.3
done
pid=$(pgrep -f "^/usr/bin/gateway run --http 127.0.0.1:$port") ||
    fail "the gateway does not start in its image; its output is above"
user=$(stat -c %u "/proc/$pid")
curl -sf "http://127.0.0.1:$port/-/ready" >/dev/null || fail "the gateway in its image is not ready after 30 s"
kill "$pid"
wait
[ "$user" != 0 ] || fail "the gateway runs as root in its image"
printf 'the images were built, and the gateway runs as user %s\n' "$user"
