# Runs both suites of tests and the lints for every pull request. The tests of the probe need root.
name: test
on: pull_request
permissions: { contents: read }
concurrency: { group: "test-${{ github.ref }}", cancel-in-progress: true }
env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  test:
    strategy:
      fail-fast: false
      matrix: { target: [ test, test-slow, lint ] }
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        # The tests of compatibility read the last release from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --component clippy,rustfmt
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - uses: actions/setup-node@v7
        with: { node-version: 26 }
      - uses: cachix/install-nix-action@v32
      # The jobs share no build, so `make test` keeps its own profile.
      - run: sudo --preserve-env env PATH="$PATH" PROFILE=quick .ci/run ${{ matrix.target }}
