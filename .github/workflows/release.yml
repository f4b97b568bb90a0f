# docs/internals/publishing.md describes what a tag publishes.
name: release
on: { push: { tags: [ "v*" ] } }
permissions: { contents: read }
defaults: { run: { shell: bash } }
env:
  GH_TOKEN: ${{ github.token }}
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs: { steps: "${{ steps.list.outputs.steps }}" }
    steps:
      - uses: actions/checkout@v7
      - run: make chart-archive TAG="$GITHUB_REF_NAME"
      - id: list
        run: echo "steps=$(scripts/test-all.sh --list | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  test:
    needs: plan
    strategy:
      fail-fast: false
      matrix: { step: "${{ fromJSON(needs.plan.outputs.steps) }}" }
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        # The tests of compatibility read the last release from the history.
        with: { fetch-depth: 0 }
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --component clippy,rustfmt
      - uses: cachix/install-nix-action@v32
      - run: sudo --preserve-env env PATH="$PATH" make test-all STEP=${{ matrix.step }}

  flake:
    uses: ./.github/workflows/nix.yml

  build:
    needs: [ test, flake ]
    strategy:
      matrix: { include: [ { arch: amd64, runner: ubuntu-24.04 }, { arch: arm64, runner: ubuntu-24.04-arm } ] }
    runs-on: ${{ matrix.runner }}
    permissions: { contents: read, packages: write }
    steps:
      - uses: actions/checkout@v7
      - name: Packages, against the C library of Debian 12
        run: |
          docker run --rm -v "$PWD:/bulkhead" -w /bulkhead -e SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)" "rust:$RUSTUP_TOOLCHAIN-bookworm" make dist static
          mkdir out && cp target/dist/*.deb target/dist/*.tar.gz out && cp target/dist/bulkhead.cdx.json out/bulkhead-${{ matrix.arch }}.cdx.json
          cp target/dist/gateway.profdata out/gateway-${{ matrix.arch }}.profdata
      - uses: actions/upload-artifact@v7
        with: { name: "${{ matrix.arch }}", path: out }
      - name: Images
        run: |
          docker login ghcr.io -u "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for program in gateway probe loadgen; do
            docker build --push --build-arg PGO=on --target "$program" -t "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/bulkhead-$program:${GITHUB_REF_NAME#v}-${{ matrix.arch }}" .
          done

  nix:
    needs: [ test, flake ]
    if: vars.CACHIX_CACHE != ''
    strategy:
      matrix: { runner: [ ubuntu-24.04, ubuntu-24.04-arm ] }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: cachix/install-nix-action@v32
      - uses: cachix/cachix-action@v17
        with: { name: "${{ vars.CACHIX_CACHE }}", authToken: "${{ secrets.CACHIX_AUTH_TOKEN }}" }
      - run: nix build .#gateway .#probe

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions: { contents: write, packages: write, id-token: write }
    steps:
      - uses: actions/checkout@v7
      - uses: sigstore/cosign-installer@v4.1.2
      - uses: actions/download-artifact@v8
        with: { path: target/dist, merge-multiple: true }
      - run: make chart-archive
      - name: Images and chart
        run: |
          registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,} version=${GITHUB_REF_NAME#v}
          docker login ghcr.io -u "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for image in "$registry"/bulkhead-{gateway,probe,loadgen}:"$version"; do
            docker buildx imagetools create -t "$image" "$image"-{amd64,arm64}
          done
          helm push "target/dist/bulkhead-$version.tgz" "oci://$registry/charts"
          cosign sign --yes "$registry"/{bulkhead-gateway,bulkhead-probe,bulkhead-loadgen,charts/bulkhead}:"$version"
      - name: Release
        working-directory: target/dist
        run: |
          sha256sum -- bulkhead* *.profdata >SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.bundle SHA256SUMS
          awk '/^## / { releases++; next } releases == 1' ../../CHANGELOG.md >../notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file ../notes.md ./*
