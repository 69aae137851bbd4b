# shellcheck shell=bash
# Keeps the compiled libraries of other projects outside the clone, so that a new clone compiles only
# quoin's own crates. Scripts source this file.
#
# Cargo knows such a library by its version, features, flags and compiler, so an outdated one is never
# used. It knows quoin's crates only by the times of their files, which mean nothing in another clone;
# so these are not kept. Each clone gets a copy, and no two builds share a file.

export cache=${XDG_CACHE_HOME:-$HOME/.cache}/quoin
built=${CARGO_TARGET_DIR:-target}/debug
# Marks a clone whose libraries are yet to be kept.
unsaved=$built/.libraries-unsaved

cache_file() {
    echo "$cache/libraries-$(rustc -vV | cksum | cut -d' ' -f1).tar"
}

# restore_libraries: gives the kept libraries to a clone that has built nothing yet.
restore_libraries() {
    [ ! -e "$built" ] || return 0
    mkdir -p "$built"
    if [ -f "$(cache_file)" ]; then
        tar -C "$built" -xf "$(cache_file)" || find "$built" -mindepth 1 -delete
    fi
    touch "$unsaved"
}

# save_libraries: keeps the libraries after the first full run in a clone. Later builds may have left
# many variants of each.
save_libraries() {
    rm "$unsaved" 2>/dev/null || return 0
    local new
    mkdir -p "$cache" && new=$(mktemp -p "$cache") || return 0
    if (
        cd "$built" &&
            find build -mindepth 1 -maxdepth 1 ! -name '*quoin*' |
            tar --format=posix -c --files-from=-
    ) >"$new"; then
        # Those of other compilers go.
        rm -f "$cache"/libraries-*.tar
        mv "$new" "$(cache_file)"
    else
        rm "$new"
    fi
}
