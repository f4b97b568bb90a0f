# What the suites share: their tools, and the calls of nextest and pytest.
# shellcheck shell=bash

# cargo sets the same default, from .cargo/config.toml.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

# prepare_suite PROFILE: installs the compilers, and selects the build whose programs are tested.
prepare_suite() {
    TEST_PROFILE=$1
    need_build_tools "$1"
    if ! need_bpf_tools; then
        [ "$(id -u)" -ne 0 ] || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
        export BULKHEAD_WITHOUT_BPF=1
    fi
    CARGO_TARGET_DIR=$(target_dir)
    export CARGO_TARGET_DIR BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/$TEST_PROFILE
    need_python || fail "pytest cannot be installed; the output above says why"
    need_nextest || fail "cargo-nextest cannot be installed; the output above says why"
}

# Debian has no nextest. Without micromamba it is compiled, which takes a few minutes the first time.
need_nextest() {
    need_conda cargo-nextest cargo-nextest ||
        cargo install --locked --debug --root "$CARGO_TARGET_DIR/tools/cargo-nextest" cargo-nextest
}

# Installs the small programs that the Rust tests of both suites use. A test that lacks one is skipped.
need_small_tools() {
    need ip iproute2 "network namespaces"
    need strace strace "checking that fdatasync precedes the response"
    need_venv
    need_journal_remote
}

need_prometheus() {
    provide BULKHEAD_PROMETHEUS unpacked prometheus usr/bin/prometheus
    provide BULKHEAD_PROMTOOL unpacked prometheus usr/bin/promtool
}

need_tools_of_slow_tests() {
    need_small_tools
    need_prometheus
    provide BULKHEAD_NODE_EXPORTER unpacked prometheus-node-exporter usr/bin/prometheus-node-exporter
    need_conda go go
}

need_chart_tools() {
    need_python helm/tests/requirements.txt || fail "the packages of helm/tests/requirements.txt cannot be installed"
    need_conda helm kubernetes-helm
}

need_s3() {
    need_conda weed seaweedfs
    need_conda rclone rclone
}

need_archive_tools() {
    local azurite=$CARGO_TARGET_DIR/tools/azurite
    need_python unprivileged-gateway/tests/archive/requirements.txt || fail "DuckDB cannot be installed"
    need openssl openssl "the tests' certificates"
    need_journal_remote
    need_s3
    PATH=$PATH:$azurite/node_modules/.bin
    command -v azurite-blob >/dev/null ||
        { need_node && npm install --prefix "$azurite" --no-audit --no-fund --loglevel=error azurite@3.38.0; }
}

# Lets Maven download Kafka, and exports the directory of its files.
need_kafka() {
    local pom=$ROOT/unprivileged-gateway/tests/brokers/pom.xml jars
    jars=$CARGO_TARGET_DIR/tools/kafka-$(cksum <"$pom" | cut -d" " -f1)
    need openssl openssl "the broker's certificates"
    if [ ! -d "$jars" ] && need mvn maven "downloading and running Kafka"; then
        mvn --quiet --batch-mode --file "$pom" dependency:copy-dependencies -DoutputDirectory="$jars.new" &&
            mv "$jars.new" "$jars"
    fi
    [ ! -d "$jars" ] || export BULKHEAD_KAFKA_JARS=$jars
}

build_tests() {
    say "building with the profile $TEST_PROFILE"
    in_workspace "$TEST_PROFILE" test --profile "$TEST_PROFILE" --no-run --tests 2>&1 | grep -v '^ *Executable '
    [ "${PIPESTATUS[0]}" -eq 0 ] || fail "the tests cannot be built; the compiler's output is above"
    [ -z "${BULKHEAD_WITHOUT_BPF:-}" ] ||
        step "BPF program" echo "SKIP compiling the BPF program: it needs the packages clang and libbpf-dev"
}

# nextest PROFILE [ARGUMENT...]: runs Rust tests with a profile of .config/nextest.toml.
nextest() {
    local report=$ROOT/target/nextest/$1/junit.xml code=0
    rm -f "$report"
    # By default, nextest starts a copy of itself for each test, in order to handle Ctrl-Z better.
    NEXTEST_DOUBLE_SPAWN=0 in_workspace "$TEST_PROFILE" nextest run --cargo-profile "$TEST_PROFILE" --tests \
        --profile "$@" || code=$?
    cp "$report" "$JUNIT" && return "$code"
}

pytest() { "$PYTHON" -m pytest --quiet --junit-xml="$JUNIT" "$@"; }

# web_ui [--short]: tests the web UI. With `--short`, the browser only opens each page.
# shellcheck disable=SC2120 # the option is optional
web_ui() {
    need_node || { echo "SKIP web UI: node and npm are missing and could not be installed" && return; }
    need chromium chromium "the web UI's browser tests"
    cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund --loglevel=error && npm test -- "$@"
}
