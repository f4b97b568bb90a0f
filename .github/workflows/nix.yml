# Runs `nix flake check` with the locked nixpkgs and with the newest stable branch. The weekly run notices a change of
# that branch.
name: nix
on:
  pull_request:
  schedule: [ { cron: "17 3 * * 1" } ]
  workflow_call:
  workflow_dispatch:
permissions: { contents: read }
concurrency: { group: "nix-${{ github.ref }}", cancel-in-progress: true }
defaults: { run: { shell: bash } }

jobs:
  check:
    strategy:
      fail-fast: false
      matrix: { runner: [ ubuntu-24.04, ubuntu-24.04-arm ], nixpkgs: [ locked, stable ] }
    runs-on: ${{ matrix.runner }}
    # A change of that branch must not hold up a release.
    continue-on-error: ${{ matrix.nixpkgs == 'stable' && github.ref_type == 'tag' }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: cachix/install-nix-action@v32
      - name: Use the newest stable branch
        if: matrix.nixpkgs == 'stable'
        run: |
          branch=$(git ls-remote --heads https://github.com/NixOS/nixpkgs 'nixos-[0-9][0-9].[0-9][0-9]' |
            sed 's#.*/##' | sort -V | tail -n 1)
          sed -i "s#nixpkgs/nixos-[0-9.]*#nixpkgs/${branch:?}#" flake.nix
          nix flake update nixpkgs
      # With one job at a time, no virtual machine competes with a compiler.
      - run: nix flake check --no-update-lock-file --keep-going --max-jobs 1 --print-build-logs
      - run: nix run .#gateway -- --version
      - run: nix build --no-link .#gateway-image .#probe-image .#loadgen-image .#options
