# Publishes a release from a tag such as v0.3.0: signed images for two architectures, the chart, packages, the Windows agent and checksums.
name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    permissions: {contents: read}
    # The system tests need Debian, root and network namespaces.
    container: {image: "debian:12", options: --privileged --shm-size=8g}
    steps:
      - name: Install the build tools
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends build-essential ca-certificates curl git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      # The upgrade tests build the last release from its commit.
      - uses: actions/checkout@v4
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - run: rustup toolchain install && rustup target add x86_64-pc-windows-gnu
      - run: make lint test-full

  windows:
    needs: test
    runs-on: windows-2025
    permissions: {contents: read}
    env:
      AWS_LC_SYS_PREBUILT_NASM: "1"
      # A host then needs no Visual C++ runtime.
      CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -Ctarget-feature=+crt-static
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - name: Lint the agent, and test it as a service
        run: |
          # Its wrapper of rustc is a shell script.
          rm .cargo/config.toml
          rustup toolchain install
          diskperf -y
          cargo clippy --locked --package saturn-agent --bins --test windows -- -D warnings
          cargo test --locked --profile agent --package saturn-agent --test windows
      - name: Build the agent
        run: |
          cargo build --locked --profile agent --package saturn-agent
          mkdir dist
          cp target/agent/saturn-agent.exe "dist/saturn-agent-${GITHUB_REF_NAME#v}-windows-amd64.exe"
      - uses: actions/upload-artifact@v4
        with: {name: windows, path: dist, if-no-files-found: error}

  build:
    needs: test
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    # The packages need the C library of the system that built them, or a newer one.
    container: ubuntu:22.04
    permissions: {contents: read, packages: write}
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - name: Install the build tools
        run: |
          apt-get update
          DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
            binutils build-essential ca-certificates curl debhelper docker.io git libclang-dev libssl-dev python3
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - uses: azure/setup-helm@v4
      - name: Check that the tag is the version
        run: |
          version=${GITHUB_REF_NAME#v}
          grep --quiet --line-regexp --fixed-strings "version = \"$version\"" Cargo.toml
          grep --quiet --line-regexp --fixed-strings "version: $version" deploy/helm/saturn/Chart.yaml
          grep --quiet --line-regexp --fixed-strings "appVersion: $version" deploy/helm/saturn/Chart.yaml
          echo "VERSION=$version" >> "$GITHUB_ENV"
          echo "REPOSITORY=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_ENV"
      - name: Point the chart and the Compose file at the published image
        run: |
          sed --in-place "s#localhost/saturn#$REPOSITORY#" deploy/helm/saturn/{values.yaml,README.md} deploy/compose/compose.yaml
          printf 'home: %s\nsources: [%s]\n' "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"{,} >> deploy/helm/saturn/Chart.yaml
      - name: Build the packages
        run: |
          rustup toolchain install
          make dist
      - name: Build and push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=$REPOSITORY:$VERSION-$ARCHITECTURE
          deploy/image/build.sh "$image" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.version=$VERSION" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA"
          test "$(docker run --rm "$image" --version)" = "saturn $VERSION"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          docker push "$image"
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.architecture }}", path: dist, if-no-files-found: error}

  publish:
    needs: [build, windows]
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write, id-token: write}
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
      - uses: azure/setup-helm@v4
      - uses: sigstore/cosign-installer@v3
      - name: Publish the image and the chart
        run: |
          version=${GITHUB_REF_NAME#v} repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker buildx imagetools create --tag "$repository:$version" "$repository:$version"-{amd64,arm64}
          digest=$(docker buildx imagetools inspect "$repository:$version" --format '{{json .Manifest}}' | jq --raw-output .digest)
          cosign sign --yes "$repository@$digest"
          helm push "amd64/saturn-$version.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Publish the packages
        run: |
          cp arm64/*arm64* windows/* amd64/
          cd amd64
          rm SHA256SUMS
          sums=$(sha256sum -- *)
          echo "$sums" > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes "See CHANGELOG.md." -- *
