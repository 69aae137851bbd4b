#!/usr/bin/env bash
# Stands in for `cargo build --release`, so that tools/test can check a script's command line in seconds. It gives
# the other arguments to `cargo check`, and provides the debug build of each binary that they select.
#
# QUOIN_REAL_CARGO is cargo, QUOIN_DEBUG_PROGRAMS has the debug builds, and CARGO_TARGET_DIR gets links to them.
set -euo pipefail

if [ "${*:1:2}" != "build --release" ]; then
    echo "expected 'cargo build --release', but the script runs 'cargo $*'" >&2
    exit 1
fi
mkdir -p "$CARGO_TARGET_DIR/release"
"$QUOIN_REAL_CARGO" check --quiet --message-format=json-render-diagnostics \
    --target-dir "${QUOIN_DEBUG_PROGRAMS%/debug}" "${@:3}" |
    sed -n 's/.*"kind":\["bin"\],"crate_types":\["bin"\],"name":"\([^"]*\)".*/\1/p' |
    while read -r name; do
        ln -sf "$QUOIN_DEBUG_PROGRAMS/$name" "$CARGO_TARGET_DIR/release/$name"
    done
