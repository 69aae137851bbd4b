#!/usr/bin/env bash
# Records which code of the server runs most, and prints the file from which the compiler reads that:
# builds a server that counts its branches, and loads three of them over both protocols.
# QUOIN_BENCH may name a quoin-bench, which is then not built.
#
# A gRPC put has no hot spot, so profile-guided optimisation gains more than anything else; whole-program
# optimisation gains nothing beyond the noise. The build needs the llvm-profdata of the compiler's LLVM. The
# counts differ between runs, so packages are reproducible only without a profile. The load has no TLS, users
# or JSON, so the compiler may make their code smaller instead of faster; that is not measured.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/lib/need.sh
. tools/lib/need.sh
# shellcheck source=tools/lib/node.sh
. tools/lib/node.sh
exec 3>&1 >&2

# The format of the counts belongs to the compiler's version of LLVM.
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
merger=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [ ! -x "$merger" ]; then
    merger=llvm-profdata-$llvm
    need_packages "$merger=llvm-$llvm" || {
        echo "llvm-profdata is missing; 'rustup component add llvm-tools' installs it"
        exit 1
    }
fi
need_build_tools

say "building a server that records a profile"
work=$PWD/build/profile
bench=${QUOIN_BENCH:-$programs/quoin-bench}
[ -n "${QUOIN_BENCH:-}" ] || cargo build --release --quiet -p quoin-bench
# With a target, the flag does not apply to build scripts and macros.
RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate" cargo build --profile pgo --quiet --target "$host" --bin quoin
programs=${programs%/release}/$host/pgo
rm -rf "$work"
export LLVM_PROFILE_FILE=$work/%p.profraw

say "recording the profile"
# These could point the servers, and so the load, at a real data directory.
unset "${!ETCD_@}"
# An address of its own on the loopback interface keeps the ports apart from those of other programs.
address=127.$((1 + RANDOM % 250)).$((RANDOM % 250)).1 port=$((20000 + RANDOM % 10000))
peer_url() { echo "http://$address:$((port + $1))"; }
for at in 0 1 2; do
    launch_node "$work/node$at" --name "node$at" --fronts $((at % 2)) \
        --initial-cluster "node0=$(peer_url 0),node1=$(peer_url 1),node2=$(peer_url 2)" \
        --initial-advertise-peer-urls "$(peer_url "$at")" --listen-peer-urls "$(peer_url "$at")" \
        --listen-client-urls http://127.0.0.1:0
done
endpoints=
for at in 0 1 2; do
    wait_for_node "$work/node$at"
    endpoints+=${endpoints:+,}$endpoint
done

load() { "$bench" "$@" --endpoints "$endpoints" --quiet --warmup 0 >/dev/null; }
load kubernetes --objects 5000 --rate 1000 --compact 1s --duration 6s
load put --distribution sequential --total 100k
for target in quoin etcd; do
    for kind in put txn keepalive registry; do
        load "$kind" --target "$target" --duration 2s
    done
    load put --target "$target" --keys 1000m --duration 2s
    load put --target "$target" --connections 3 --in-flight 1 --duration 1s
    load get --target "$target" --keys 20k --duration 2s
    load range --target "$target" --keys 20k --in-flight 1 --duration 1s
    "$bench" watch --target "$target" --endpoints "$endpoints" --quiet --total 100 >/dev/null
done
# A server writes its counts when it ends.
stop_nodes
trap - EXIT
"$merger" merge --output "$work/merged" "$work"/*.profraw
rm -r "$work"/node? "$work"/*.profraw
# Cargo notices another profile only by its name.
profile=$work/$(cksum <"$work/merged" | cut -d' ' -f1).profdata
mv "$work/merged" "$profile"
echo "$profile" >&3
