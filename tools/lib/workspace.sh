# shellcheck shell=bash
# Reads the version of the cargo workspace, and builds its C library. build_library needs need.sh and cross.sh.

workspace_version() {
    sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml
}

# build_library ARCH: builds the Rust archive from which tools/clients/c/install makes the C library; prints its path.
build_library() {
    local target=${CARGO_TARGET_DIR:-target} flags=(--profile library --quiet -p quoin-c)
    say "building the C library for $1" >&2
    if is_foreign "$1"; then
        cross_cargo "$1" build "${flags[@]}" >&2 || return
        target+=/$1-unknown-linux-gnu
    else
        { need_build_tools && cargo build "${flags[@]}"; } >&2 || return
    fi
    echo "$target/library/libquoin_c.a"
}
