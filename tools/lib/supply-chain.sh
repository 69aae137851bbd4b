#!/usr/bin/env bash
# Checks the dependencies against .cargo/deny.toml, and the workflows in .github.
#
#   tools/lib/supply-chain.sh                 licences, sources, bans and workflows
#   tools/lib/supply-chain.sh --available     fails if RustSec's advisory database cannot be reached
#   tools/lib/supply-chain.sh --advisories    known vulnerabilities and yanked crates
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/lib/conda.sh
. tools/lib/conda.sh

bin=$(conda_bin supply-chain cargo-deny=0.19.0 actionlint=1.7.12)
case "$*" in
'')
    "$bin/actionlint" .github/workflows/*.yml
    "$bin/cargo-deny" --workspace --locked check --deny warnings licenses sources bans
    ;;
--available) "$bin/cargo-deny" fetch db || { echo "the advisory database cannot be reached"; exit 1; } ;;
--advisories) "$bin/cargo-deny" --workspace --locked check advisories ;;
*) echo "usage: tools/lib/supply-chain.sh [--available | --advisories]" >&2 && exit 2 ;;
esac
