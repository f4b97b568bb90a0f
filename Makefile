# `make run` shows this machine's telemetry, and `make test` runs the quick tests. Both install missing tools.
.PHONY: run test test-slow test-all simulate real cluster kube sandbox arm64 static chart-archive deb dist dist-check
.PHONY: images vm nix nodes kernels edges incidents pictures bench load-test bench-probe ui chart fmt lint

run:
	@scripts/run.sh

test:
	@scripts/test.sh

# Runs the other tests of CI. STEP=chart selects steps, and STEP=--list prints their names.
test-slow:
	@scripts/test-slow.sh $(STEP)

# Runs every check that has not passed on this commit yet, also those on clusters and real backends. It takes STEP too.
test-all:
	@scripts/test-all.sh $(STEP)

# Runs many seeds of the simulator of the data path, and its long scenarios.
SEEDS ?= 0..5000
SAMPLING_SEEDS ?= 0..500
simulate:
	@BULKHEAD_SEEDS=$(SEEDS) cargo test --locked --profile simulator -p simulator -- --include-ignored --skip sampling \
		$(SKIP:%=--skip %)
	@BULKHEAD_SEEDS=$(SAMPLING_SEEDS) cargo test --locked --profile simulator -p simulator -- --include-ignored sampling

# Tests against real servers, most of which it installs (docs/tested.md). SCENARIO=nginx selects scenarios.
real:
	@scripts/real.sh $(SCENARIO) $(SCENE)

# Tests one core with 200 edges through kills, bad links and outages. ARGS=--help lists the options.
edges:
	@scripts/edges.sh $(ARGS)

# Runs the scenarios of vm-tests in virtual machines. TEST=smoke selects one, and LIGHT=1 uses containers instead.
# ARCH=arm64 cross-compiles the programs and emulates Arm machines.
ARCH = amd64
vm:
	@scripts/vm.sh --arch $(ARCH) $(if $(LIGHT),--light) $(TEST)

# Tests the chart on a real Kubernetes cluster (helm/README.md). SCENARIO=scaling selects scenarios.
cluster:
	@scripts/cluster.sh $(SCENARIO)

kube: cluster

# Lets Nix build the packages and the checks that need no virtual machine (nix/README.md). CHECK=tests selects one.
nix:
	@scripts/nix.sh $(CHECK)

sandbox: nix

# Builds both programs for arm64, and runs some unit tests under qemu-user.
arm64:
	@scripts/arm64.sh

# `deb` builds the Debian package in target/dist. `dist` adds the binaries, an SBOM and checksums. `dist-check` builds
# everything twice and compares the results.
deb:
	@scripts/dist.sh deb

dist:
	@scripts/dist.sh

# Builds the statically linked programs.
static:
	@scripts/dist.sh static

# With TAG=v1.2.3 it fails unless the programs and the chart have that version.
chart-archive:
	@scripts/chart-archive.sh $(TAG)

dist-check:
	@scripts/dist.sh check

# Tests the Dockerfile with buildah and stand-ins for its base images. The resulting images are not for production.
images:
	@packaging/images.sh

# Generates docs/reference/nixos.md, vm-tests/runner/nodes.json and the units of the .deb from the NixOS modules.
nodes:
	@BULKHEAD_REGENERATE=1 PYTEST_ADDOPTS="-k Generated" scripts/test-slow.sh flake
	@PYTHONPATH=scripts python3 -B packaging/units.py --write

# Runs the benchmarks. Compare results only within one run. `make bench ROUNDS=1 SECONDS_A_LANE=5` is a smoke test.
bench:
	@scripts/bench.sh

# Scores the incidents of generated systems with and without faults, and with RECORDINGS=PATH also those of a checkout
# of the data set Nezha. BULKHEAD_VERBOSE=1 lists the misses.
incidents:
	@cargo test --locked --release -p view --lib incidents:: -- --ignored --nocapture --test-threads 1

# Loads one gateway with 5,000 to 1,000,000 logs/s, and writes an HTML report. ARGS=--help lists the options.
load-test:
	@cargo build --locked --release -p gateway -p loadgen
	@"$${CARGO_TARGET_DIR:-target}/release/loadgen" report --out target/load-test $(ARGS)

# Measures the probe's share of complete stacks, CPU usage and memory. Needs root.
bench-probe:
	@scripts/probe.sh bench

# Tests the profiles of all languages on four kernels under qemu. SUITES=bullseye ONLY=python selects a subset, and
# SUITES=bookworm:arm64 cross-compiles the programs and emulates an Arm machine.
kernels:
	@scripts/probe.sh kernels $(SUITES)

ui:
	@cd unprivileged-gateway/explore/ui && npm ci --no-audit --no-fund && npm run build

# Makes the pictures of the web UI in docs/img from `gateway demo`. Needs Chromium.
pictures: ui
	@cargo build --locked --workspace --no-default-features --profile quick --example test_features --bin gateway
	@node unprivileged-gateway/explore/ui/test/pictures.mjs "$${CARGO_TARGET_DIR:-target}/quick/gateway" docs/img

# Regenerates the chart's values.schema.json, README table and golden files.
chart:
	@helm/tests/run.sh --update

fmt:
	@cargo fmt --all

lint:
	@scripts/lint.sh
