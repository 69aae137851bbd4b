#!/usr/bin/env bash
# Records which code of the server runs most, and prints the file from which the compiler reads that:
# builds a server that counts its branches, and loads three of them over both protocols, first without and
# then with mutual TLS and users. QUOIN_BENCH may name a quoin-bench with quoinctl beside it, which are then not built.
#
# A gRPC put has no hot spot, so profile-guided optimisation gains more than anything else; whole-program
# optimisation gains nothing beyond the noise. The build needs the llvm-profdata of the compiler's LLVM. The
# counts differ between runs, so packages are reproducible only without a profile. The load has no JSON, so
# the compiler may make the gateway's code smaller instead of faster; that is not measured.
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
[ -n "${QUOIN_BENCH:-}" ] || build_release --quiet --bin quoinctl
quoinctl=$(dirname "$bench")/quoinctl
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

# start_cluster SCHEME [FLAG]...: starts three new members with these flags, and sets $endpoints.
start_cluster() {
    local at peers=("$1://$address:$port" "$1://$address:$((port + 1))" "$1://$address:$((port + 2))")
    for at in 0 1 2; do
        launch_node "$work/node$at" --name "node$at" --fronts $((at % 2)) \
            --initial-cluster "node0=${peers[0]},node1=${peers[1]},node2=${peers[2]}" \
            --initial-advertise-peer-urls "${peers[at]}" --listen-peer-urls "${peers[at]}" \
            --listen-client-urls "$1://127.0.0.1:0" "${@:2}"
    done
    endpoints=
    for at in 0 1 2; do
        wait_for_node "$work/node$at"
        endpoints+=${endpoints:+,}$endpoint
    done
}

# load_cluster [FLAG]...: runs all loads, with these flags for the load tool.
load_cluster() {
    local target kind client=(--endpoints "$endpoints" --quiet "$@")
    load() { "$bench" "$@" "${client[@]}" --warmup 0 >/dev/null; }
    load kubernetes --objects 5000 --rate 1000 --compact 1s --duration 6s
    load put --distribution sequential --total 100k
    for target in quoin etcd; do
        for kind in put txn keepalive registry; do
            load "$kind" --target "$target" --duration 1s
        done
        load put --target "$target" --keys 1000m --duration 1s
        load put --target "$target" --connections 3 --in-flight 1 --duration 1s
        load get --target "$target" --keys 20k --duration 1s
        load range --target "$target" --keys 20k --in-flight 1 --duration 1s
        "$bench" watch --target "$target" --total 100 "${client[@]}" >/dev/null
    done
    load add --duration 500ms
    load queue --rate 2000 --duration 500ms
    "$bench" queue --items 20k --batch 8 "${client[@]}" >/dev/null
    # Pods are compressed when they are written, and decompressed for lists.
    local pods=(--target etcd --keys 5k --value-size 10k --values objects)
    load put "${pods[@]}" --in-flight 4 --distribution sequential --total 15k
    load get "${pods[@]}" --in-flight 4 --no-preload --duration 1s
    load range "${pods[@]}" --in-flight 1 --no-preload --duration 2s
}

start_cluster http
load_cluster
# A server writes its counts when it ends.
stop_nodes

pki=$work/pki server_tls=()
"$quoinctl" certs --dir "$pki" "node=127.0.0.1,$address" >/dev/null
for side in -- --peer-; do
    server_tls+=("${side}cert-file=$pki/node.crt" "${side}key-file=$pki/node.key")
    server_tls+=("${side}trusted-ca-file=$pki/ca.crt" "${side}client-cert-auth")
done
client_tls=(--cacert "$pki/ca.crt" --cert "$pki/client.crt" --key "$pki/client.key")
start_cluster https "${server_tls[@]}"
echo "$RANDOM$RANDOM$RANDOM" >"$pki/password"
echo 'users: {client: {certificate: true, roles: [root]}, app: {passwordFile: password, readwrite: [""]}}' >"$pki/users"
"$quoinctl" auth setup --root-password-file "$pki/password" --apply "$pki/users" --wait 1m \
    --endpoints "$endpoints" "${client_tls[@]}" >/dev/null
load_cluster "${client_tls[@]}"
# This user has a token, and its permissions are checked for each key.
for target in quoin etcd; do
    "$bench" mixed --target "$target" --keys 20k --connections 8 --duration 2s --warmup 0 --quiet \
        --endpoints "$endpoints" "${client_tls[@]}" --user app <"$pki/password" >/dev/null
done
stop_nodes
trap - EXIT
"$merger" merge --output "$work/merged" "$work"/*.profraw
rm -r "$work"/node? "$pki" "$work"/*.profraw
# Cargo notices another profile only by its name.
profile=$work/$(cksum <"$work/merged" | cut -d' ' -f1).profdata
mv "$work/merged" "$profile"
echo "$profile" >&3
