#!/usr/bin/env bash
# Builds the server with profile-guided optimisation, and prints its path.
#
#   tools/lib/build-with-profile.sh PROFILE [FLAG]...
#
# tools/lib/profile.sh records the profile. The flags are for the compiler's last step, which links the program.
set -euo pipefail
cd "$(dirname "$0")/../.."

profile=${1:?usage: tools/lib/build-with-profile.sh PROFILE [FLAG]...}
host=$(rustc -vV | sed -n 's/^host: //p')
# Unlike RUSTFLAGS, this variable allows spaces in the path.
CARGO_ENCODED_RUSTFLAGS=$(for flag in ${RUSTFLAGS:-}; do printf '%s\x1f' "$flag"; done)-Cprofile-use=$profile \
    cargo rustc --profile pgo --quiet --target "$host" --bin quoin -- "${@:2}" >&2
realpath "${CARGO_TARGET_DIR:-target}/$host/pgo/quoin"
