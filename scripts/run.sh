#!/usr/bin/env bash
# `make run` builds and starts Bulkhead on this machine. As root, it starts the probe and the gateway as two
# unprivileged users. Otherwise it starts only the gateway.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
profile=${PROFILE:-quick}
need_build_tools "$profile"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR

build() { # build PROGRAM...
    say "building $* (the first build takes 10 to 20 CPU-minutes, or about 45 with PROFILE=release)"
    if [ "$profile" = quick ]; then
        build_programs quick "$@"
        echo "this build is partly optimised and has no Kafka; for that or high load, use: make run PROFILE=release"
    else
        cargo build --locked --profile "$profile" "${@/#/--bin=}"
    fi
}

# Under sudo, gives the new files of the build to the owner of the clone, so that `make test` can use them without root.
# shellcheck disable=SC2317 # a trap calls it
return_build_files() {
    local cargo_home=${CARGO_HOME:-$HOME/.cargo} owner=${SUDO_UID:-}:${SUDO_GID:-}
    [ "$(stat -c %u "$ROOT")" = "${SUDO_UID:-}" ] && [ "$CARGO_TARGET_DIR" = "$ROOT/target" ] || return 0
    chown --from=0 --no-dereference "$owner" "$CARGO_TARGET_DIR"
    chown --from=0 -R "$owner" "$CARGO_TARGET_DIR/$profile"
    [ "$(stat -c %u "$cargo_home")" != "$SUDO_UID" ] || chown --from=0 -R "$owner" "$cargo_home"
}

# The gateway prints the link with its token, unless the output goes to the journal.
[ "${JOURNAL_STREAM:-}" = "$(stat -L -c %d:%i /proc/$$/fd/1)" ] || export BULKHEAD_SHOW_TOKEN=1

# link PROGRAM DIRECTORY: puts the gateway on the PATH for commands such as `gateway top`, unless one is installed.
link() {
    ! command -v gateway >/dev/null && ln -sf "$1" "$2/gateway" && echo "$2/gateway is a link to this build"
}

if [ "$(id -u)" -ne 0 ]; then
    build gateway
    link "$CARGO_TARGET_DIR/$profile/gateway" "${CARGO_HOME:-$HOME/.cargo}/bin" || true
    echo "not running as root, so only the gateway is started"
    # sudo changes HOME, below which rustup has installed cargo.
    echo "for profiles and log files, use: sudo env \"HOME=\$HOME\" make run"
    exec "$CARGO_TARGET_DIR/$profile/gateway" "$@"
fi

need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need setpriv util-linux "running each process as its own user" || fail "setpriv is missing: apt-get install util-linux"
(
    trap return_build_files EXIT
    build gateway probe
)

# Other users cannot read a clone under /root, and /run is often mounted noexec, so the binaries are copied here.
bin=/var/cache/bulkhead/bin
install -d -m 0755 /var/cache/bulkhead "$bin"
install -m 0755 "$CARGO_TARGET_DIR/$profile/gateway" "$CARGO_TARGET_DIR/$profile/probe" "$bin/"
if link "$bin/gateway" /usr/local/bin; then trap 'rm -f /usr/local/bin/gateway' EXIT; fi

# The gateway runs without capabilities, as the user who called sudo or else under a dedicated ID. It reads the journal
# through the group systemd-journal.
uid=${SUDO_UID:-62473}
gid=${SUDO_GID:-$uid}
state=/var/lib/bulkhead
install -d -m 0700 -o "$uid" -g "$gid" "$state"
chown -R "$uid:$gid" "$state"
journal=$(getent group systemd-journal | cut -d: -f3 || true)

# The probe runs under a dedicated ID, with the groups root and adm for log files. Only the gateway's group can access
# the socket's directory.
probe_uid=62474
probe_state=/var/lib/bulkhead-probe
socket_dir=/run/bulkhead
adm=$(getent group adm | cut -d: -f3 || true)
install -d -m 0700 -o "$probe_uid" -g "$probe_uid" "$probe_state"
chown -R "$probe_uid:$probe_uid" "$probe_state"
install -d -m 0750 -o "$probe_uid" -g "$gid" "$socket_dir"

# Above 2, Debian's and Ubuntu's kernels deny perf events without SYS_ADMIN. The old value is restored on exit.
paranoid=/proc/sys/kernel/perf_event_paranoid
paranoid_was=$(cat "$paranoid" 2>/dev/null || echo 2)
if [ "$paranoid_was" -gt 2 ] && echo 2 >"$paranoid" 2>/dev/null; then
    printf 'kernel.perf_event_paranoid is set to 2 until this command exits (it was %s)\n' "$paranoid_was"
fi

as_probe=(setpriv --reuid="$probe_uid" --regid="$probe_uid" --groups="0${adm:+,$adm}" --no-new-privs)

# Nobody has asked for these files, so those that the probe cannot read are excluded, and are no problem.
files=()
for pattern in '/var/log/*.log' /var/log/syslog /var/log/messages; do
    compgen -G "$pattern" >/dev/null && files+=(--files "system=$pattern")
done
for file in /var/log/*.log /var/log/syslog /var/log/messages; do
    [ -e "$file" ] || [ -L "$file" ] || continue
    if [[ $(realpath -m "$file") != "$(realpath /var/log)"/* ]] || ! "${as_probe[@]}" test -r "$file"; then
        echo "$file is not read, because the probe has no permission or it leads out of /var/log"
        files+=(--exclude "system=$file")
    fi
done

probe=
start_probe() {
    "${as_probe[@]}" --bounding-set=-all,+bpf,+perfmon,+sys_ptrace --inh-caps=-all,+bpf,+perfmon,+sys_ptrace \
        --ambient-caps=-all,+bpf,+perfmon,+sys_ptrace \
        "$bin/probe" --socket "$socket_dir/probe.sock" --state "$probe_state" --peer-uid "$uid" "${files[@]}" &
    probe=$!
}

stopping=
gateway=
# Only this script's children are signalled, by PID. Ctrl-C reaches the whole process group anyway.
finish() {
    stopping=yes
    for child in "$gateway" "$probe"; do
        [ -z "$child" ] || kill -TERM "$child" 2>/dev/null || true
    done
}
trap finish TERM INT

start_probe
export STATE_DIRECTORY=$state HOME=$state BULKHEAD_PROBE_SOCKET=$socket_dir/probe.sock
if [ -n "$journal" ]; then groups=(--groups="$journal"); else groups=(--clear-groups); fi
setpriv --reuid="$uid" --regid="$gid" "${groups[@]}" --bounding-set=-all --inh-caps=-all \
    --no-new-privs "$bin/gateway" "$@" &
gateway=$!

# Wait until the gateway exits. The probe exits with 75 to request a restart, for example after a CPU came online or its
# parser sandbox exited.
code=0
while kill -0 "$gateway" 2>/dev/null; do
    exited=
    wait -n -p exited "$gateway" ${probe:+"$probe"} && status=0 || status=$?
    case ${exited:-} in
    "$gateway") code=$status && gateway= && break ;;
    "$probe")
        probe=
        [ -n "$stopping" ] && continue
        if [ "$status" -eq 75 ]; then
            start_probe
        else
            echo "the probe exited with code $status, and the gateway continues without it;" \
                "run \`$bin/probe doctor\` to find the cause" >&2
        fi
        ;;
    esac
done
finish
wait || true
[ "$paranoid_was" -le 2 ] || echo "$paranoid_was" >"$paranoid" 2>/dev/null || true
exit "$code"
