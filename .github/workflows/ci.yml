name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests use the packages of Debian 12, and need io_uring, FUSE, mounts and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --ulimit memlock=-1 --volume /var/tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the other toolchains
        run: |
          micromamba create --yes --prefix /opt/toolchains --channel conda-forge python=3.15 pip openjdk=25 maven \
            gcc=16 gxx=16 cmake=4.4
          echo /opt/toolchains/bin >>"$GITHUB_PATH"
          apt-get update
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      # .ci/run reaches only package registries, and the advisories are elsewhere.
      - run: tools/lib/supply-chain.sh --advisories
        if: ${{ !cancelled() }}

  # Unlike an emulator, this runner has arm64's memory ordering.
  test-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --ulimit memlock=-1 --volume /var/tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: tools/test
