#!/usr/bin/env bash
# Runs tests of unsafe code under miri, as far as miri supports them: the unit tests of single
# files, and the tree with concurrent readers and with a random history.
#
#   tools/lib/miri.sh --available    installs miri if necessary; fails if that is impossible
#   tools/lib/miri.sh --left-out     lists the files with unsafe code that are not tested, with the
#                                    reasons, one per line; fails if the lists below are incomplete
#   tools/lib/miri.sh                runs the tests
set -euo pipefail
cd "$(dirname "$0")/../.."

# Every file with unsafe code must be in one of these two lists.
reached="
storage/src/disk/aligned.rs
storage/src/disk/tests.rs
storage/src/page/cast.rs
storage/src/tree/memory/file_pages.rs
storage/src/tree/memory/frame_owner.rs
storage/src/tree/memory/frames.rs
storage/src/tree/memory/leaf.rs
storage/src/tree/memory/nodes.rs
storage/src/tree/memory/page_table.rs
storage/src/tree/memory/pinned_pages.rs
storage/src/tree/memory/readers.rs
storage/src/tree/memory/snapshot.rs
"
left_out="
storage/src/disk/mmap.rs: maps of files and the size of a file system (maps of memory are run)
storage/src/disk/ring.rs: io_uring
src/http2/allocator.rs: called by nghttp2, which is C
src/http2/hpack.rs: nghttp2, which is C
src/server/runtime/machine/allocator.rs: jemalloc, which is C
src/server/runtime/machine/bus_errors.rs: a handler of a signal
src/server/runtime/machine/os.rs: calls of Linux
src/server/runtime/machine/sampling.rs: calls of Linux
src/server/runtime/async_io/ring.rs: io_uring
src/transport/send_queue.rs: a call of Linux
src/transport/tls/aws_lc.rs: aws-lc, which is C
bench/src/os.rs: calls of Linux
bench/src/storage/lmdb.rs: LMDB, which is C
"

if [ "${1:-}" = --available ]; then
    required=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    nightly=$(rustc +nightly --version 2>/dev/null | cut -d' ' -f2) || nightly=0
    if ! printf '%s\n' "$required" "$nightly" | sort --version-sort --check=quiet; then
        echo "it needs a nightly Rust $required or later; run 'rustup update nightly'"
        exit 1
    fi
    cargo +nightly miri --version >/dev/null 2>&1 && exit 0
    command -v rustup >/dev/null 2>&1 || exit 1
    rustup --quiet component add --toolchain nightly miri rust-src >&2
    exit
fi

unsafe=$(grep -rlE '^[^/]*\bunsafe (\{|fn|impl)' --include='*.rs' src storage/src bench/src | sort)
listed=$(printf '%s%s' "$reached" "$left_out" | grep . | sed 's/:.*//' | sort)
if [ "$unsafe" != "$listed" ]; then
    echo "tools/lib/miri.sh does not list what has unsafe code (<: has some, >: is listed):" >&2
    diff <(echo "$unsafe") <(echo "$listed") >&2 || exit 1
fi
if [ "${1:-}" = --left-out ]; then
    printf '%s' "$left_out" | grep .
    exit
fi

export MIRIFLAGS="-Zmiri-disable-isolation -Zmiri-permissive-provenance"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target/miri}
cargo +nightly miri test --quiet -p quoin-storage --features sim \
    --lib --test tree -- \
    disk::aligned the_simulated_disk_keeps_its_promises page:: \
    readers_on_threads_see_whole_states short_keys write_buffer::
