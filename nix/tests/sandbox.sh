#!/usr/bin/env bash
# `make sandbox` runs the unit tests of `nix flake check` with the restrictions of Nix's build sandbox: loopback only,
# an unprivileged user, no /usr/bin, /sys or home directory, a minimal /etc, and only the files in nix/source.nix. It
# needs root. Unlike in Nix, /usr/lib is available, for the C library.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/../.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need bwrap bubblewrap "a sandbox like Nix's" || fail "bwrap is missing: apt-get install bubblewrap"
need jq jq "the list of test programs" || fail "jq is missing: apt-get install jq"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
work=$(mktemp -d /var/tmp/sandbox.XXXXXX)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/root/{etc,build,tmp,tools/bin,bin} "$work/root$ROOT"
chmod 1777 "$work"/root/{build,tmp}
printf '127.0.0.1 localhost\n::1 localhost\n' >"$work/root/etc/hosts"
printf 'root:x:0:0::/build:/noshell\nnixbld:x:1000:100::/build:/noshell\n' >"$work/root/etc/passwd"
printf 'root:x:0:\nnixbld:!:100:\n' >"$work/root/etc/group"
cp /usr/bin/{bash,true,setpriv} "$work/root/tools/bin"
ln -s /tools/bin/bash "$work/root/bin/sh"
ln -s usr/lib usr/lib64 "$work/root"
sed -n 's#^ *\.\./##p' nix/source.nix | xargs cp -r --parents -t "$work/root$ROOT"
mkdir "$work/root/usr"

cargo test --locked --workspace --lib --profile ci --no-run --message-format json |
    jq -r 'select(.executable and .profile.test) | "\(.executable)\t\(.manifest_path)"' >"$work/tests"
failed=0
while IFS=$'\t' read -r program manifest; do
    say "${manifest%/*}"
    bwrap --unshare-net --unshare-pid --unshare-uts --hostname localhost --bind "$work/root" / --proc /proc --dev /dev \
        --perms 1777 --tmpfs /dev/shm --ro-bind /usr/lib /usr/lib --ro-bind-try /usr/lib64 /usr/lib64 \
        --ro-bind "$program" /test --chdir "${manifest%/*}" --cap-add ALL --clearenv --setenv PATH /tools/bin \
        --setenv HOME /homeless-shelter --setenv TMPDIR /build --setenv PROPTEST_RNG_SEED 1 \
        setpriv --reuid=1000 --regid=100 --clear-groups --inh-caps=-all /test --quiet </dev/null || failed=1
done <"$work/tests"
exit "$failed"
