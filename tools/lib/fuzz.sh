#!/usr/bin/env bash
# Runs each coverage-guided fuzz target for a limited time.
#
#   tools/lib/fuzz.sh --available    installs cargo-fuzz and clang if necessary; fails if that is impossible
#   tools/lib/fuzz.sh BUDGET         runs each target for BUDGET x 4 s
#   tools/lib/fuzz.sh BUDGET NAME    runs only that target
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/lib/conda.sh
. tools/lib/conda.sh

# cargo-fuzz instruments only Rust. For C, such as nghttp2, libFuzzer needs the counters of clang.
CC=$(conda_bin clang clang=23.1.3)/clang
export CC CFLAGS=-fsanitize=address,fuzzer-no-link
# The sanitizer is an unstable option. An installed nightly compiler may be too old for quoin.
export RUSTC_BOOTSTRAP=1

if [ "${1:-}" = --available ]; then
    # cargo-fuzz only starts the compiler and the targets, so it needs no optimization.
    command -v cargo-fuzz >/dev/null 2>&1 ||
        cargo install --quiet --locked --debug cargo-fuzz@0.13.2 >&2
    cargo fetch --quiet --manifest-path tests/fuzz/Cargo.toml >&2
    exit
fi
budget=${1:?usage: tools/lib/fuzz.sh BUDGET}
for target in tests/fuzz/fuzz_targets/${2:-*}.rs; do
    name=$(basename "$target" .rs)
    echo "-- $name"
    mkdir -p "tests/fuzz/corpus/$name"
    log=$(mktemp)
    if ! cargo fuzz run --fuzz-dir tests/fuzz "$name" -- \
        -max_total_time=$((budget * 4)) -max_len=65536 -rss_limit_mb=2048 -malloc_limit_mb=512 \
        -print_final_stats=1 >"$log" 2>&1; then
        tail -n 60 "$log" >&2
        echo "the fuzz target $name failed" >&2
        exit 1
    fi
    grep -E 'number_of_executed_units|new_units_added' "$log" || tail -n 3 "$log"
    rm -f "$log"
done
