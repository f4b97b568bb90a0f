# Builds container images from local files and loads them into each node's containerd, so that no registry is needed.
# shellcheck shell=bash

# The registry that the manual's commands name. Nothing is pulled from it, since the nodes already have the images.
REGISTRY=example.azurecr.io
IMAGE_ROOT=$LIVE/image/root

# Starts a new, empty image in IMAGE_ROOT.
new_image() {
    rm -rf "$LIVE/image"
    mkdir -p "$IMAGE_ROOT"/{usr/{bin,lib,lib64},etc,tmp}
    chmod 1777 "$IMAGE_ROOT/tmp"
    ln -s usr/bin usr/lib usr/lib64 "$IMAGE_ROOT/"
    printf 'root:x:0:0:root:/root:/sbin/nologin\n' >"$IMAGE_ROOT/etc/passwd"
}

# add_libraries SYSTEM FILE...: copies the libraries that these files load, from the root file system SYSTEM.
add_libraries() {
    local library
    chroot "$1" ldd "${@:2}" | grep -o '/[^ ]* (' | tr -d ' (' | sort -u | while read -r library; do
        chroot "$1" cat "$library" | install -D /dev/stdin "$IMAGE_ROOT/$library"
    done
    # Without its cache, the loader finds only the libraries in its default directories.
    install -m 0644 "$1/etc/ld.so.cache" "$IMAGE_ROOT/etc/"
}

# load_image CONFIG NAME...: loads IMAGE_ROOT on every node as an image of one layer, in the format of `docker save`.
load_image() {
    local directory=$LIVE/image names node
    tar -C "$IMAGE_ROOT" --numeric-owner -cf "$directory/layer.tar" .
    printf '{"architecture":"%s","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(chroot "$CACHE/root" dpkg --print-architecture)" "$1" \
        "$(openssl sha256 -r "$directory/layer.tar" | cut -c1-64)" >"$directory/config.json"
    names=$(printf '"%s",' "${@:2}")
    printf '[{"Config":"config.json","RepoTags":[%s],"Layers":["layer.tar"]}]' "${names%,}" >"$directory/manifest.json"
    for node in "${NODES[@]}"; do
        await "containerd on $node" on "$node" ctr version
        tar -C "$directory" -cf - manifest.json config.json layer.tar |
            on "$node" ctr -n k8s.io images import - >/dev/null
    done
}

# `localhost/pause:1` holds a pod's namespaces. `localhost/python:1` runs the scenarios' pods, and `busybox` the
# pod of the guide.
base_images() {
    local system=$CACHE/root modules
    new_image
    cp "$system/usr/bin/busybox" "$IMAGE_ROOT/usr/bin/"
    load_image '{"User":"65535:65535","Entrypoint":["/usr/bin/busybox","sleep","inf"]}' localhost/pause:1
    ln -s busybox "$IMAGE_ROOT/usr/bin/echo"
    load_image '{"Env":["PATH=/usr/bin"]}' docker.io/library/busybox:1.37
    cp -a "$system"/usr/lib/python3* "$IMAGE_ROOT/usr/lib/"
    cp -L "$system/usr/bin/python3" "$IMAGE_ROOT/usr/bin/"
    mapfile -t modules < <(cd "$system" && find usr/lib/python3* -name '*.so' -type f -printf '/%p\n')
    add_libraries "$system" /usr/bin/python3 "${modules[@]}"
    load_image '{"Env":["PATH=/usr/bin"]}' localhost/python:1
}

# add_program FILE NAME: adds a program of this machine, without its debugging information, and its libraries.
add_program() {
    strip -o "$IMAGE_ROOT/usr/bin/$2" "$1" 2>/dev/null || install "$1" "$IMAGE_ROOT/usr/bin/$2"
    add_libraries / "$(realpath "$1")"
}

# gateway_image PROGRAM TAG
gateway_image() {
    new_image
    add_program "$1" gateway
    [ ! -x /usr/bin/journalctl ] || add_program /usr/bin/journalctl journalctl
    [ ! -e /etc/ssl/certs/ca-certificates.crt ] || cp -L --parents /etc/ssl/certs/ca-certificates.crt "$IMAGE_ROOT"
    install -d -o 473 -g 473 "$IMAGE_ROOT/var/lib/bulkhead"
    load_image '{"User":"473:473","Env":["PATH=/usr/bin","STATE_DIRECTORY=/var/lib/bulkhead"],
        "Entrypoint":["/usr/bin/gateway"]}' "$REGISTRY/bulkhead-gateway:$2"
}

# probe_image PROGRAM TAG
probe_image() {
    new_image
    add_program "$1" probe
    load_image '{"User":"0:0","Env":["PATH=/usr/bin"],"Entrypoint":["/usr/bin/probe"]}' "$REGISTRY/bulkhead-probe:$2"
}

# loadgen_image PROGRAM TAG
loadgen_image() {
    new_image
    add_program "$1" loadgen
    load_image '{"User":"473:473","Entrypoint":["/usr/bin/loadgen"]}' "$REGISTRY/bulkhead-loadgen:$2"
}

# nginx_image PROGRAM
nginx_image() {
    new_image
    add_program "$1" nginx
    load_image '{"Entrypoint":["/usr/bin/nginx"]}' localhost/nginx:1
}

# images DIRECTORY: users, paths and entry points match the Dockerfile, and there is no shell. The libraries
# come from this machine. The tag `earlier` has the programs in BULKHEAD_RELEASE_BIN_DIR, if that is set.
images() {
    local version
    version=$(sed -n 's/^appVersion: "\(.*\)"$/\1/p' "$ROOT/helm/bulkhead/Chart.yaml")
    if [ -n "${BULKHEAD_RELEASE_BIN_DIR:-}" ]; then
        gateway_image "$BULKHEAD_RELEASE_BIN_DIR/gateway" earlier
        probe_image "$BULKHEAD_RELEASE_BIN_DIR/probe" earlier
    fi
    gateway_image "$1/gateway" "$version"
    probe_image "$1/probe" "$version"
    [ -z "${BULKHEAD_NGINX_BIN:-}" ] || nginx_image "$BULKHEAD_NGINX_BIN"
    [ ! -e "$1/loadgen" ] || loadgen_image "$1/loadgen" "$version"
}
