name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  pack:
    strategy:
      matrix:
        include:
          # The chart is the same for all architectures.
          - { runner: ubuntu-24.04, packages: deb tarball image chart }
          - { runner: ubuntu-24.04-arm, packages: deb tarball image }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # A Debian package works on the release on which it was built, and on later ones. The profile must be recorded
    # with io_uring.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --ulimit memlock=-1
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the tools for profiles
        run: |
          rustup component add llvm-tools
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: tools/release pack "$GITHUB_REF_NAME" ${{ matrix.packages }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: build/release
          if-no-files-found: error

  attach:
    needs: pack
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: build/release
          merge-multiple: true
      - run: tools/release sum
      - run: tools/release attach "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
