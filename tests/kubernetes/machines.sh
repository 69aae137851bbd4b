# A control plane of Kubernetes whose machines are network namespaces, with the certificates and the
# command lines that kubeadm writes. It changes neither the network nor the files of this machine.
# shellcheck shell=bash

# enter_namespaces ARGUMENT...: runs the calling script again in namespaces of its own, once with one
# machine and once with three, and exits. In those runs it sets $size and $work, and returns.
enter_namespaces() {
    if [ -n "${QUOIN_MACHINES:-}" ]; then
        size=$QUOIN_MACHINES work=$HOME
        return
    fi
    for size in ${QUOIN_SIZES:-1 3}; do
        work=$(mktemp -d "${TMPDIR:-/var/tmp}/quoin-kubernetes.XXXXXX")
        # When the first process of a PID namespace ends, the kernel ends all others.
        QUOIN_MACHINES=$size HOME=$work unshare --net --mount --pid --fork --kill-child --mount-proc \
            "$0" "$@" || { echo "failed; the logs are in $work" >&2; exit 1; }
        rm -r "$work"
    done
    exit
}

# The process ids of the members, by their machines, and of Kubernetes' programs, by their names.
declare -A members components

# The flags with which a client reaches the first member.
pki=/etc/kubernetes/pki/etcd
tls=(--cacert "$pki/ca.crt" --cert "$pki/server.crt" --key "$pki/server.key")
# shellcheck disable=SC2034 # The tests use it.
store=(--endpoints https://10.77.0.1:2379 "${tls[@]}")

fail() { echo "$1" >&2; exit 1; }

# become_on MACHINE COMMAND...: becomes a command with the network and the files of a machine.
become_on() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    exec ip netns exec "m$1" sh -c 'mount --bind "$0/kubernetes" /etc/kubernetes &&
        mount --bind "$0/lib" /var/lib && exec "$@"' "$work/m$1" "${@:2}"
}

on() { (become_on "$@"); }

kube() { on 1 kubectl --kubeconfig /etc/kubernetes/super-admin.conf --request-timeout 20s "$@"; }

# eventually WHAT COMMAND...: repeats a command until it succeeds, for two minutes at most.
eventually() {
    local deadline=$((SECONDS + 120))
    until "${@:2}" >"$work/last" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { cat "$work/last" >&2; echo "never: $1" >&2; exit 1; }
        sleep 0.2
    done
    echo "-- $size member(s): $1"
}

create_machines() {
    local at
    mkdir "$work/upper" "$work/overlay"
    mount -t overlay overlay -o "lowerdir=/etc,upperdir=$work/upper,workdir=$work/overlay" /etc
    mount -t tmpfs tmpfs /run
    mkdir -p /etc/kubernetes
    ip link add switch up type bridge
    for at in $(seq "$size"); do
        mkdir -p "$work/m$at/kubernetes/pki/etcd" "$work/m$at/lib"
        ip netns add "m$at"
        ip link add "port$at" up master switch type veth peer name eth0 netns "m$at"
        ip -n "m$at" address add "10.77.0.$at/24" dev eth0
        ip -n "m$at" link set lo up
        ip -n "m$at" link set eth0 up
        # kubeadm looks for a default route. The switch has no way out.
        ip -n "m$at" route add default via 10.77.0.254
    done
}

# configure MACHINE: lets kubeadm write the certificates and manifests of a machine.
configure() {
    local phase
    [ "$1" -eq 1 ] || cp "$work"/m1/kubernetes/pki/etcd/ca.* "$work/m$1/kubernetes/pki/etcd"
    cat >"$work/m$1/kubeadm.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.77.0.$1}
nodeRegistration: {name: m$1, criSocket: "unix:///run/none.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short | grep -o '^v[0-9.]*')
END
    for phase in certs/all etcd/local kubeconfig/all control-plane/all; do
        on "$1" kubeadm init phase "${phase%/*}" "${phase#*/}" --config "$work/m$1/kubeadm.yaml"
    done >"$work/m$1/kubeadm.log" 2>&1
}

# read_flags MACHINE NAME: sets $flags to those in the manifest of a static pod.
read_flags() {
    mapfile -t flags < <(sed -n 's/^ *- \(--.*\)$/\1/p' "$work/m$1/kubernetes/manifests/$2.yaml")
}

# cluster_of COUNT: prints the value of --initial-cluster for the first machines.
cluster_of() { seq "$1" | sed 's|.*|m&=https://10.77.0.&:2380|' | paste -sd,; }

# start_member MACHINE PROGRAM [FLAG...]: starts etcd or quoin with the flags that kubeadm gives etcd.
# Only --initial-cluster is extended.
start_member() {
    read_flags "$1" etcd
    flags=("${flags[@]/#--initial-cluster=*/--initial-cluster=$(cluster_of "${cluster_size:-$size}")}")
    become_on "$1" "$2" "${flags[@]}" "${@:3}" 2>>"$work/m$1/${2##*/}.log" &
    members[$1]=$!
}

# stop_member MACHINE SIGNAL
stop_member() {
    kill "-$2" "${members[$1]}"
    wait "${members[$1]}" 2>/dev/null || true
}

stop_all() {
    local at
    kill -TERM "${members[@]}"
    for at in $(seq "$size"); do
        wait "${members[$at]}" 2>/dev/null || true
    done
}

is_ready() { on "$1" curl -sf http://127.0.0.1:2381/readyz; }

has_pods() { [ "$(kube get pods -l app=web -o name | wc -l)" -eq "$1" ]; }

# start_component NAME: keeps a program of Kubernetes running, as a kubelet does. Two of them exit if
# they cannot renew their lease for ten seconds.
start_component() {
    read_flags 1 "$1"
    (
        trap 'kill -KILL $! || true; wait; exit 0' TERM
        while :; do
            become_on 1 "$1" "${flags[@]}" &
            wait $! || sleep 1
        done
    ) 2>>"$work/$1.log" &
    components[$1]=$!
}

# stop_component NAME
stop_component() {
    kill -TERM "${components[$1]}"
    wait "${components[$1]}"
}

# start_control_plane PROGRAM: starts the store on all machines, and Kubernetes on the first.
start_control_plane() {
    local at program
    create_machines
    for at in $(seq "$size"); do
        configure "$at"
        start_member "$at" "$1"
    done
    eventually "${1##*/} is ready" is_ready 1
    for program in kube-apiserver kube-controller-manager kube-scheduler; do
        start_component "$program"
        eventually "$program is started, and the API is ready" kube get --raw /readyz
    done
    kube create deployment web --image none --replicas 3
    eventually "a deployment gets its pods" has_pods 3
}
