#!/usr/bin/env bash
# Builds the programs of an earlier release from the repository's history, unless they are built
# already, and prints the folder that contains them.
#
#   tools/lib/release.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../.."

name=${1:?usage: tools/lib/release.sh COMMIT}
commit=$(git rev-parse --verify --quiet "$name^{commit}") || {
    echo "this checkout has no commit $name; in a shallow clone, run 'git fetch --unshallow'" >&2
    exit 1
}
commit=${commit:0:9}
releases=$PWD/build/releases
programs=$releases/$commit/bin

if [ ! -d "$programs" ]; then
    echo "building the release $name (this takes up to 20 minutes on two cores)" >&2
    work=$releases/$commit
    rm -rf "$work"
    mkdir -p "$work/source" "$work/new"
    # With the time of the commit, cargo could take the build of another release as current.
    git archive "$commit" | tar -x --touch -C "$work/source"
    (
        cd "$work/source"
        # The releases share most dependencies, so they share the folder in which these are built.
        export CARGO_TARGET_DIR=$releases/target QUOIN_GIT_SHA=$commit
        cargo build --release --locked --quiet -p quoin -p quoin-tools >&2
    )
    cp "$releases"/target/release/{quoin,quoinctl} "$work/new"
    # The folder gets its name last, so that an interrupted build is repeated.
    mv "$work/new" "$programs"
fi
echo "$programs"
