# shellcheck shell=bash
# Cross-compiles with Debian's toolchains. Scripts source this file after need.sh. ARCH is aarch64 or
# x86_64, as `uname -m` prints it.

# is_foreign ARCH: succeeds if this machine has another architecture.
is_foreign() {
    [ "$1" != "$(uname -m)" ]
}

# debian_arch ARCH: prints the name that Debian and container images use.
debian_arch() {
    case $1 in
    aarch64) echo arm64 ;;
    x86_64) echo amd64 ;;
    esac
}

# cross_cargo ARCH SUBCOMMAND [FLAG]...: runs cargo for that architecture, and installs what it needs.
cross_cargo() {
    local triple=$1-unknown-linux-gnu compiler=$1-linux-gnu-gcc
    need_build_tools && need_packages "$compiler=crossbuild-essential-$(debian_arch "$1")" || return
    if [ ! -d "$(rustc --print target-libdir --target "$triple")" ] && ! rustup target add "$triple"; then
        echo "missing: Rust's standard library for $triple; install it for $(rustc --version)" >&2
        return 1
    fi
    cargo "$2" --target "$triple" --config "target.$triple.linker='$compiler'" "${@:3}"
}
