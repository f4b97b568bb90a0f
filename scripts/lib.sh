# Helpers for the scripts. Missing tools are installed by package name, with a message that gives the reason.
# shellcheck shell=bash
# The Python tests and benchmarks import scripts/testkit.
export PYTHONPATH=$ROOT/scripts${PYTHONPATH:+:$PYTHONPATH}

say() { printf '\n== %s\n' "$*"; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

# need COMMAND PACKAGE WHY: installs Debian's PACKAGE if COMMAND is missing. Returns 1 if COMMAND is still missing.
need() {
    command -v "$1" >/dev/null 2>&1 && return 0
    if [ "$(id -u)" -ne 0 ] || ! command -v apt-get >/dev/null 2>&1; then
        printf 'missing: %s (Debian package %s), needed for %s\n' "$1" "$2" "$3"
        return 1
    fi
    if [ -z "${APT_UPDATED:-}" ]; then
        flock /var/lib/apt apt-get update -qq >/dev/null 2>&1 || true
        APT_UPDATED=1
    fi
    printf 'installing %s for %s\n' "$2" "$3"
    # The lock is needed because steps of `make test` run concurrently.
    DEBIAN_FRONTEND=noninteractive flock /var/lib/apt apt-get install -y -qq \
        --no-install-recommends "$2" >/dev/null 2>&1 || true
    command -v "$1" >/dev/null 2>&1
}

# need_build_tools [PROFILE]: ensures that cargo, a C compiler (for ring and zstd-sys) and OpenSSL's headers are
# installed, and also what librdkafka needs if the profile has Kafka.
# shellcheck disable=SC2120 # the profile is optional
need_build_tools() {
    [ -x "$HOME/.cargo/bin/cargo" ] && PATH="$HOME/.cargo/bin:$PATH"
    command -v cargo >/dev/null 2>&1 ||
        fail "cargo is missing: install Rust 1.100 or newer (rustup, or your distribution), then run this again"
    need cc gcc "compiling ring and zstd" || fail "no C compiler: apt-get install gcc"
    need pkg-config pkg-config "finding OpenSSL" || fail "pkg-config is missing: apt-get install pkg-config"
    # Headers are not a command, so this passes a name that is never found, which forces the installation.
    pkg-config --atleast-version=3 openssl || need openssl/ssl.h libssl-dev "TLS of outgoing connections" || true
    pkg-config --atleast-version=3 openssl || fail "the headers of OpenSSL 3 are missing: apt-get install libssl-dev"
    [ "${1:-}" != quick ] || return 0
    need make make "compiling librdkafka" || fail "make is missing: apt-get install make"
    need c++ g++ "configuring librdkafka" || fail "no C++ compiler: apt-get install g++"
}

# in_workspace PROFILE COMMAND...: runs a command of cargo for all crates. The profile `quick` leaves out librdkafka,
# which takes long to compile.
in_workspace() {
    local features=()
    [ "$1" != quick ] || features=(--no-default-features)
    cargo "${@:2}" --locked --workspace "${features[@]}"
}

# Ensures that clang and libbpf's headers are installed, which compile the probe's BPF program.
need_bpf_tools() {
    # Nix provides both through variables.
    [ -x "${CLANG:-}" ] && [ -e "${C_INCLUDE_PATH:-}/bpf/bpf_helpers.h" ] && return 0
    need clang clang "compiling the probe's BPF program" || return 1
    need llvm-strip llvm "stripping the BPF program" || true
    [ -e /usr/include/bpf/bpf_helpers.h ] && return 0
    # As above, a name that is never found forces the installation.
    need bpf_helpers.h libbpf-dev "compiling the probe's BPF program" || true
    [ -e /usr/include/bpf/bpf_helpers.h ]
}

# Prints cargo's target directory. In CI it is outside the clone, so that compiled dependencies are reused.
target_dir() {
    if [ -n "${CARGO_TARGET_DIR:-}" ]; then
        printf '%s' "$CARGO_TARGET_DIR"
    elif [ "${CI:-}" = true ]; then
        printf '%s/bulkhead/target' "${XDG_CACHE_HOME:-$HOME/.cache}"
    else
        printf '%s/target' "$ROOT"
    fi
}

# unpacked PACKAGE FILE [PACKAGE...]: unpacks Debian's packages into one directory under target/tools, and prints the
# path of FILE, or nothing on failure. They are not installed, so no service is started.
unpacked() {
    local directory=$ROOT/target/tools/$1
    if [ ! -e "$directory/$2" ] && command -v apt-get >/dev/null 2>&1 && command -v dpkg-deb >/dev/null 2>&1; then
        mkdir -p "$directory"
        (
            cd "$directory" && apt-get download -qq "$1" "${@:3}" &&
                for archive in ./*.deb; do dpkg-deb -x "$archive" . && rm "$archive"; done
        ) >/dev/null 2>&1 || true
    fi
    [ -e "$directory/$2" ] && printf '%s' "$directory/$2"
}

ARM64=aarch64-unknown-linux-gnu

# Lets cargo build with `--target $ARM64`.
need_arm64_tools() {
    [ -d "$("${RUSTC:-rustc}" --print target-libdir --target $ARM64)" ] || rustup target add $ARM64 ||
        fail "Rust's standard library for arm64 is missing: rustup target add $ARM64"
    need aarch64-linux-gnu-gcc crossbuild-essential-arm64 "linking for arm64" ||
        fail "no linker for arm64: apt-get install crossbuild-essential-arm64"
    if [ ! -e /usr/lib/aarch64-linux-gnu/libssl.so ]; then
        dpkg --add-architecture arm64 ||
            fail "OpenSSL for arm64 is missing: dpkg --add-architecture arm64; apt-get install libssl-dev:arm64"
        APT_UPDATED='' need aarch64/libssl.so libssl-dev:arm64 "TLS on arm64" || true
    fi
    export PKG_CONFIG_ALLOW_CROSS=1 PKG_CONFIG_PATH_aarch64_unknown_linux_gnu=/usr/lib/aarch64-linux-gnu/pkgconfig
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    # librdkafka's build knows only CC. The C code of build scripts is compiled with HOST_CC.
    export CC=aarch64-linux-gnu-gcc HOST_CC=cc
}

# Prints the address from which this machine gets Debian's packages. Fails on other distributions.
debian_mirror() {
    # shellcheck disable=SC2016 # apt expands this
    local list=(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian')
    [ -n "$("${list[@]}")" ] || flock /var/lib/apt apt-get update -qq >&2
    "${list[@]}" | sed -n 1p | grep .
}

# Ensures that Python can create virtual environments.
need_venv() {
    # ensurepip is not a command, so `need` never finds it and always installs the package.
    python3 -c 'import ensurepip' 2>/dev/null || need ensurepip python3-venv "Python's virtual environments" || true
}

# need_python [LIST...]: sets PYTHON to an interpreter that has the packages of scripts/requirements.txt, and those of
# the further lists. Returns 1 on failure.
need_python() {
    local base=python3 directory
    need python3 python3 "running the tests" || return 1
    # Debian's own Python is enough for `make test`.
    ! need_conda python3.15 python=3.15 || base=python3.15
    directory=$(target_dir)/tools/python
    export PYTHON=$directory/bin/python PYTHONDONTWRITEBYTECODE=1

    if [ "$("$PYTHON" --version 2>&1)" != "$("$base" --version)" ]; then
        need_venv
        "$base" -m venv --clear "$directory" || return 1
    fi
    "$PYTHON" -m pip install -q --disable-pip-version-check -r "$ROOT/scripts/requirements.txt" "${@/#/--requirement=}"
}

# python_tools DIRECTORY LIST: creates a virtual environment with the packages in the file LIST. Returns 1 on failure.
python_tools() {
    # The interpreter is a link, whose target may be gone or belong to another user.
    [ -x "$1/bin/python" ] && cmp -s "$2" "$1/installed" && return 0
    need_venv
    python3 -m venv --clear "$1" && "$1/bin/pip" install -q --disable-pip-version-check -r "$2" &&
        cp "$2" "$1/installed"
}

# need_conda COMMAND PACKAGE: installs conda-forge's PACKAGE under target/tools if COMMAND is missing. Needs micromamba.
need_conda() {
    local directory
    directory=$(target_dir)/tools/${2/=/-}
    PATH=$PATH:$directory/bin
    command -v "$1" >/dev/null 2>&1 && return 0
    command -v micromamba >/dev/null 2>&1 && micromamba create -y -q -p "$directory" -c conda-forge "$2" >/dev/null
}

# Ensures that node and npm are installed, if possible in a version that the browser tests accept.
need_node() {
    need node nodejs "building and testing the web UI" && need npm npm "the web UI's packages" || return 1
    if ! node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; then
        need_conda node-26-or-newer nodejs || true
        PATH=$(target_dir)/tools/nodejs/bin:$PATH
    fi
}

# helm_3: prints the path of Helm 3, which it installs under target/tools. Needs micromamba.
helm_3() {
    local directory
    directory=$(target_dir)/tools/helm-3
    [ -x "$directory/bin/helm" ] || micromamba create -y -q -p "$directory" -c conda-forge kubernetes-helm=3 >&2 &&
        echo "$directory/bin/helm"
}

# go_program NAME PACKAGE@VERSION [FLAG...]: prints the path of a Go program that neither Debian nor conda-forge has, or
# nothing on failure. It is compiled once under target/tools, with FLAGs for `go build`. With COMPILE=no, only an
# existing binary is used. CGO=1 lets it link C code.
go_program() {
    local name=$1 package=$2 directory
    shift 2
    directory=$(target_dir)/tools/$name-${package##*@}
    if [ ! -x "$directory/$name" ] && [ "${COMPILE:-yes}" = yes ] && need_conda go go; then
        printf 'compiling %s, which takes a few minutes the first time\n' "$package" >&2
        mkdir -p "$directory"
        # `go install` rejects modules with `replace` directives, so the program is a tool of an empty module.
        # Disabling optimisation shortens the build, and no test measures the program's speed.
        (
            export CGO_ENABLED=${CGO:-0}
            cd "$directory" && rm -f go.mod go.sum && go mod init tools && go get -tool "$package" &&
                nice go build -gcflags='all=-N -l -dwarf=false' "$@" -o "$name" "${package%@*}"
        ) >"$directory/log" 2>&1 || printf '%s cannot be compiled; see %s\n' "$package" "$directory/log" >&2
    fi
    [ -x "$directory/$name" ] && printf '%s' "$directory/$name"
}

# otelcol NAME: prints the path of the collector that tests/benches/NAME.yaml describes. With COMPILE=no, it
# fails unless an earlier run has compiled it.
otelcol() {
    local manifest=$ROOT/unprivileged-gateway/tests/benches/$1.yaml version directory
    version=$(sed -n 's/.*batchprocessor //p' "$manifest")
    # A changed manifest needs a new build.
    directory=$(target_dir)/tools/$1-$version-$(cksum <"$manifest" | cut -d" " -f1)
    if [ ! -x "$directory/otelcol" ] && [ "${COMPILE:-yes}" = yes ] && need_conda go go; then
        mkdir -p "$directory"
        (cd "$directory" && go run "go.opentelemetry.io/collector/cmd/builder@$version" --config "$manifest") >&2
    fi
    [ -x "$directory/otelcol" ] && printf '%s' "$directory/otelcol"
}

# Prints the path of Jaeger 2, as go_program does.
jaeger() {
    go_program jaeger github.com/jaegertracing/jaeger/cmd/jaeger@v1.75.0 \
        -ldflags='-s -X github.com/jaegertracing/jaeger/internal/version.latestVersion=v2.12.0'
}

# prometheus_3 NAME [FLAG...]: prints the path of Prometheus 3 with Kubernetes and DNS discovery, as go_program does.
prometheus_3() {
    go_program "$1" github.com/prometheus/prometheus/cmd/prometheus@v0.316.0 "${@:2}" \
        -tags=remove_all_sd,enable_kubernetes_sd,enable_dns_sd \
        -ldflags='-s -X github.com/prometheus/common/version.Version=3.16.0'
}

# build_programs PROFILE PROGRAM...: builds with the features of the tests, so that both share their compiled crates.
# The example's header explains how it selects those features.
build_programs() {
    local program_names=("${@:2}")
    in_workspace "$1" build --profile "$1" --example test_features "${program_names[@]/#/--bin=}"
}

# Builds the programs and sets BULKHEAD_BIN_DIR, unless it is set already.
need_programs() {
    [ -z "${BULKHEAD_BIN_DIR:-}" ] || return 0
    need_build_tools
    need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
    CARGO_TARGET_DIR=$(target_dir)
    export CARGO_TARGET_DIR
    build_programs ci gateway probe loadgen || fail "the programs cannot be built; the compiler's output is above"
    export BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/ci
}

# Builds the gateway and the probe of the last release once, and sets BULKHEAD_RELEASE_BIN_DIR, unless it is set
# already. Returns 1 if this clone lacks that commit.
need_release_programs() {
    local commit directory
    [ -z "${BULKHEAD_RELEASE_BIN_DIR:-}" ] || return 0
    commit=$(<"$ROOT/scripts/last-release.txt")
    directory=$(realpath -m "$(target_dir)/tools/release-$commit")

    if [ ! -d "$directory/bin" ]; then
        git -C "$ROOT" cat-file -e "$commit^{commit}" 2>/dev/null || return 1
        need_build_tools
        need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
        say "building the last release, which takes a few minutes the first time"
        # With a shared target directory, these programs would replace the current ones.
        (
            mkdir -p "$directory"/build/{source,bin} && cd "$directory/build/source" &&
                git -C "$ROOT" archive "$commit" | tar -x &&
                CARGO_TARGET_DIR=$directory/build cargo build --locked --profile quick -p gateway -p privileged-probe &&
                mv ../quick/{gateway,probe} ../bin && mv ../bin "$directory"
        ) || fail "the last release cannot be built; the output is above"
        rm -rf "$directory/build"
    fi
    export BULKHEAD_RELEASE_BIN_DIR=$directory/bin
}

# provide VARIABLE COMMAND...: sets VARIABLE to the path that COMMAND prints, unless the user has set it. A test that
# needs an unset variable is reported as skipped.
provide() {
    local variable=$1 path
    shift
    if [ -z "${!variable+set}" ] && path=$("$@"); then export "$variable=$path"; fi
}

# Exports the path of a Python with OpenTelemetry's SDK. The scenarios in Rust use the same environment.
need_python_sdk() {
    python_tools "$ROOT/target/tools/venv" "$ROOT/unprivileged-gateway/tests/senders/python/requirements.txt" &&
        export BULKHEAD_SDK_PYTHON=$ROOT/target/tools/venv/bin/python
}

# conda-forge's package keeps the program in a directory of its own.
need_dotnet() {
    PATH=$PATH:$(target_dir)/tools/dotnet/lib/dotnet
    need_conda dotnet dotnet
}

# Installs journalctl, and exports the paths of systemd-journal-remote, which writes test journals, and of its library.
need_journal_remote() {
    local program library
    need journalctl systemd "reading a journal" || return 1
    program=$(unpacked systemd-journal-remote lib/systemd/systemd-journal-remote ||
        unpacked systemd-journal-remote usr/lib/systemd/systemd-journal-remote) || return 1
    export BULKHEAD_JOURNAL_REMOTE=$program
    library=$(unpacked libmicrohttpd12 "usr/lib/$(uname -m)-linux-gnu/libmicrohttpd.so.12") || return 0
    export BULKHEAD_JOURNAL_REMOTE_LIBS=${library%/*}
}

# need_rsyslog VARIABLE: exports the path of Debian's rsyslogd as VARIABLE, unless the user has set that, and the paths
# of its modules and libraries.
need_rsyslog() {
    local program libraries
    [ -z "${!1+set}" ] || return 0
    program=$(unpacked rsyslog usr/sbin/rsyslogd rsyslog-openssl libestr0 libfastjson4) || return 1
    libraries=${program%/sbin/*}/lib/$(uname -m)-linux-gnu
    export "$1=$program" RSYSLOG_MODDIR=$libraries/rsyslog/
    export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
}
