#!/usr/bin/env bash
# Prints the path of a Nix that is recent enough for nixpkgs.
#
# Debian 12 has only Nix 2.8. If the machine has no newer one, that of Debian 13 is unpacked with its libraries under
# target/tools. This needs no root, and changes neither the installed packages nor /nix.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/../.." && pwd)
. "$ROOT/scripts/lib.sh"
VERSION_MIN=2.18

if version=$(nix --version 2>/dev/null) && printf '%s\n' "$VERSION_MIN" "${version##* }" | sort -C -V; then
    command -v nix
    exit
fi

directory=$(target_dir)/tools/nix
if [ ! -x "$directory/nix" ]; then
    mirror=$(debian_mirror) || fail "Nix $VERSION_MIN or newer is missing, and this machine has no Debian mirror"
    mkdir -p "$directory"/apt/{lists,archives}/partial
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >"$directory/apt/sources"
    apt=(
        apt-get -qq -o Dir::State="$directory/apt" -o Dir::State::status=/dev/null -o Dir::Cache="$directory/apt"
        -o Dir::Etc::SourceList="$directory/apt/sources" -o Dir::Etc::SourceParts=/dev/null
        -o Debug::NoLocking=true -o APT::Sandbox::User="$(id -un)"
    )
    "${apt[@]}" update >&2
    "${apt[@]}" install --download-only --no-install-recommends nix-bin >&2
    for archive in "$directory"/apt/archives/*.deb; do dpkg-deb -x "$archive" "$directory/root"; done
    rm -r "$directory/apt"

    # Unlike LD_LIBRARY_PATH, the loader's option does not apply to the programs that Nix starts.
    libraries=$directory/root/usr/lib/$(uname -m)-linux-gnu
    printf '#!/bin/bash\nexec %q --library-path %q %q "$@"\n' \
        "$libraries"/ld-linux-*.so.? "$libraries:${libraries%/*}" "$directory/root/usr/bin/nix" >"$directory/nix"
    chmod +x "$directory/nix"
fi
echo "$directory/nix"
