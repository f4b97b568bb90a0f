# The namespaces and cgroups that separate the cluster from this machine. The "hub" is the outermost set: it holds the
# control plane, and the nodes' namespaces are nested in it, so everything exits with the hub's first process.
# shellcheck shell=bash

# Prints the PID of the hub's first process. Fails if no cluster is running, even if the PID has been reused.
hub_pid() {
    local pid
    pid=$(cat "$LIVE/hub.pid" 2>/dev/null) && grep -qaF "$LIVE" "/proc/$pid/cmdline" 2>/dev/null && echo "$pid"
}

run() {
    local pid
    if [ -n "${IN_HUB:-}" ]; then
        "$@"
    else
        pid=$(hub_pid) || fail "no cluster is running in $CLUSTER_DIR"
        IN_HUB=1 nsenter --target "$pid" --net --pid --mount --wd="$PWD" \
            env -u http_proxy -u https_proxy -u HTTP_PROXY -u HTTPS_PROXY "$@"
    fi
}

on() {
    run nsenter --target "$(cat "$LIVE/nodes/$1/pid")" --all --root --wd \
        env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin "${@:2}"
}

# background NAME COMMAND...: starts COMMAND in the hub, with its output in NAME.log.
background() {
    run setsid --fork "${@:2}" </dev/null >>"$LIVE/log/$1.log" 2>&1
}

start_hub() {
    setsid --fork unshare --net --mount --pid --fork "$SELF" _hub_init "$LIVE" </dev/null >"$LIVE/log/hub.log" 2>&1
    await "the cluster's namespaces" hub_pid
}

hub_init() {
    local pid
    # This is still the machine's /proc, so this is the PID outside the namespace.
    read -r pid _ </proc/self/stat
    mount -t proc proc /proc
    ip link set lo up
    ip link add lan type bridge
    ip address add "$HUB/24" dev lan
    ip link set lan up
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo 0 | tee /proc/sys/net/ipv4/conf/{all,lan}/send_redirects >/dev/null
    echo "$pid" >"$LIVE/hub.pid"
    # The shell keeps running, because the first process has to reap orphans.
    while :; do sleep 3600 & wait; done
}

stop_hub() {
    local pid group groups=()
    [ ! -e "$LIVE/cgroups" ] || mapfile -t groups <"$LIVE/cgroups"
    if pid=$(hub_pid); then
        kill -KILL "$pid"
        # A frozen process does not exit, and runc freezes a container for a moment when it changes its limits.
        for group in "${groups[@]}"; do
            find "$group" -name freezer.state -exec tee {} + <<<THAWED >/dev/null 2>&1 || true
        done
        await "the cluster to exit" test ! -e "/proc/$pid/ns/net"
    fi
    for group in "${groups[@]}"; do
        [ ! -d "$group" ] || await "the removal of $group" find "$group" -depth -type d -exec rmdir {} +
    done
}

# Prints the directory of this process's cgroup in each mounted hierarchy.
own_cgroups() {
    local controllers path mount
    while IFS=: read -r _ controllers path; do
        if [ -z "$controllers" ]; then
            mount=$(findmnt -nfo TARGET -t cgroup2) || continue
        else
            mount=$(findmnt -nfo TARGET -t cgroup -O "$controllers") || continue
        fi
        echo "$mount${path%/}"
    done </proc/self/cgroup
}

# enter_node NAME: moves into new cgroups and namespaces. The cgroups are below the caller's, whose limits still apply.
enter_node() {
    local parent group file
    for parent in $(own_cgroups); do
        group=$parent/cluster-$(sha256sum <<<"$CLUSTER_DIR" | cut -c1-8)-$1
        mkdir -p "$group"
        echo "$group" >>"$LIVE/cgroups"
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$group/cgroup.clone_children" ] || [ ! -e "$group/$file" ] || cat "$parent/$file" >"$group/$file"
        done
        # By default a whole node would get the CPU share of one process on a busy machine, and liveness checks would
        # fail.
        [ ! -e "$group/cpu.shares" ] || echo 4096 >"$group/cpu.shares"
        echo $$ >"$group/cgroup.procs"
    done
    exec unshare --net --mount --uts --ipc --cgroup --pid --fork "$SELF" _node_init "$1"
}

# protect_kernel_settings ROOT: the kubelet and the chart write settings that belong to the whole kernel. On a node they
# are plain files, and the rest of /proc/sys is read-only except for the node's own network.
protect_kernel_settings() {
    local root=$1 setting file
    mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
    mount --rbind "$root/proc/sys" "$root/proc/sys"
    mount -o remount,bind,ro "$root/proc/sys"
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000 kernel/perf_event_paranoid=4; do
        [ -e "$root/proc/sys/${setting%=*}" ] || continue
        file=$root/run/${setting//[\/=]/-}
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "$root/proc/sys/${setting%=*}"
    done
}

# node_init NAME: makes the node's files the root of its mount namespace, and continues with its /etc/kubernetes/init.
node_init() {
    local root=$LIVE/nodes/$1/root pid controllers options
    read -r pid _ </proc/self/stat
    echo "$pid" >"$LIVE/nodes/$1/pid"
    await "the network of $1" ip link show eth0
    hostname "$1"
    mount --bind "$root" "$root"
    mount --bind -o ro "$CACHE/root/usr" "$root/usr"
    mount -t tmpfs -o mode=755 tmpfs "$root/run"
    mount -t proc proc "$root/proc"
    mount -t sysfs -o ro sysfs "$root/sys"
    mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
    while IFS=: read -r _ controllers _; do
        [ -n "$controllers" ] || continue
        options=$controllers
        [[ $controllers != name=* ]] || options=none,$controllers
        mkdir "$root/sys/fs/cgroup/${controllers#name=}"
        mount -t cgroup -o "$options" cgroup "$root/sys/fs/cgroup/${controllers#name=}"
    done <"$root/proc/self/cgroup"
    protect_kernel_settings "$root"
    ln -sf null "$root/dev/kmsg"
    mkdir -p "$root/dev/shm" "$root/old"
    cd "$root" || return
    pivot_root . old
    exec /usr/bin/env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin /bin/bash /etc/kubernetes/init
}
