# shellcheck shell=bash
# Installs tools from conda-forge into a directory that clones share. Scripts source this file.

# conda_bin NAME [FLAG | PACKAGE=VERSION]...: installs the packages, unless the environment NAME has
# them already, and prints the directory of their binaries.
conda_bin() {
    local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/quoin/$1
    if [ "$(cat "$prefix/installed" 2>/dev/null)" != "$*" ]; then
        rm -rf "$prefix"
        if ! micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
            "${@:2}" >&2; then
            echo "missing: $1; this check needs micromamba and conda-forge" >&2
            return 1
        fi
        echo "$*" >"$prefix/installed"
    fi
    echo "$prefix/bin"
}
