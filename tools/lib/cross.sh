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

# parse_arch NAME: prints the ARCH that the value of the option --arch names.
parse_arch() {
    case $1 in
    arm64 | aarch64) echo aarch64 ;;
    amd64 | x86_64) echo x86_64 ;;
    *) echo "--arch needs arm64 or amd64" >&2; return 2 ;;
    esac
}

# need_cross_compiler ARCH: installs ARCH-linux-gnu-gcc, with its binutils and C library.
need_cross_compiler() {
    need_packages "$1-linux-gnu-gcc=crossbuild-essential-$(debian_arch "$1")"
}

# cross_cargo ARCH SUBCOMMAND [FLAG]...: runs cargo for that architecture, and installs what it needs.
cross_cargo() {
    local triple=$1-unknown-linux-gnu compiler=$1-linux-gnu-gcc
    need_build_tools && need_cross_compiler "$1" || return
    if [ ! -d "$(rustc --print target-libdir --target "$triple")" ] && ! rustup target add "$triple"; then
        echo "missing: Rust's standard library for $triple; install it for $(rustc --version)" >&2
        return 1
    fi
    cargo "$2" --target "$triple" --config "target.$triple.linker='$compiler'" "${@:3}"
}
