# What the parts expect of the machines.
# shellcheck shell=bash

# The seconds that a command or a wait may take. Three control planes keep a small machine busy.
patience=900

fail() {
    echo "$1" >&2
    exit 1
}

# step TITLE: announces the next step, also in the log.
step() {
    echo "-- $1"
    echo "-- $1" >&3
}

# eventually COMMAND...: repeats a command until it succeeds.
eventually() {
    local deadline=$((SECONDS + patience))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "never succeeded: $*"
        sleep 1
    done
}

# store_command MACHINE ARGUMENT...: runs etcdctl with kubeadm's certificates.
store_command() {
    local pki=/etc/kubernetes/pki/etcd
    on "$1" etcdctl --cacert $pki/ca.crt --cert $pki/server.crt --key $pki/server.key \
        --endpoints "https://127.0.0.1:${store_port:-2379}" "${@:2}"
}

# has_members NAME...: these voters are the only members.
has_members() {
    [ "$(store_command 1 member list | awk -F', ' '{ print $3, $2, $6 }' | sort)" = \
        "$(printf '%s started false\n' "$@")" ]
}

# container MACHINE FILTER: applies a filter of jq to the store's container: to its specification,
# together with its state. Fails if the result is false, or if there is no container.
container() {
    on "$1" curl --silent --fail http://127.0.0.1:10255/pods | jq --exit-status --raw-output "
        .items | map(select(.metadata.labels.component == \"etcd\"))[0]
        | .status.containerStatuses[0] + .spec.containers[0] | $2"
}

# has_seccomp_profile MACHINE: the container runs under quoin's profile. That io_uring works does not show
# this, because the default profile forbids it only from containerd 2 on.
has_seccomp_profile() {
    local id calls='[.syscalls[].names[]]'
    id=$(container "$1" .containerID)
    [ "$(on "$1" ctr --namespace k8s.io containers info "${id##*/}" | jq ".Spec.linux.seccomp | $calls")" = \
        "$(jq "$calls" docs/examples/containers/seccomp.json)" ]
}

has_metric() {
    on "$1" curl --silent --fail http://127.0.0.1:2381/metrics | grep -x "$2"
}

# expect_quoin IMAGE MACHINE...: each machine runs this image, with all that the patch is for.
expect_quoin() {
    local machine
    for machine in "${@:2}"; do
        eventually container "$machine" ".image == \"$1\" and .ready"
        container "$machine" '.startupProbe |
            .httpGet.path == "/livez" and .failureThreshold * .periodSeconds >= 86400' ||
            fail "node$machine has kubeadm's startup probe"
        has_seccomp_profile "$machine" || fail "node$machine has another seccomp profile"
        eventually has_metric "$machine" 'quoin_io_uring_enabled [01]'
        has_metric "$machine" 'quoin_io_uring_enabled 1' || fail "node$machine does not use io_uring"
    done
}

# expect_etcd MACHINE...
expect_etcd() {
    local machine
    for machine; do
        eventually has_metric "$machine" 'go_goroutines .*'
        ! has_metric "$machine" 'quoin_.*' || fail "node$machine runs quoin"
    done
}

# api MACHINE ARGUMENT...: runs kubectl with the API server of a machine.
api() {
    on "$1" kubectl --server "https://10.0.0.$1:6443" --request-timeout 10s "${@:2}"
}

# apply_object MACHINE NAME: unlike a creation, this can be repeated after a timeout.
apply_object() {
    api "$1" apply --server-side --validate=false --filename - \
        <<<"{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {\"name\": \"$2\"}}"
}

# The objects that the API servers have acknowledged.
objects=()

# expect_service MACHINE...: the API server of each machine stores a new object, and the machine's member
# has all objects so far. The API server would answer a read from its cache.
expect_service() {
    local machine name
    for machine; do
        objects+=("object-${#objects[@]}")
        eventually apply_object "$machine" "${objects[-1]}"
        eventually store_command "$machine" get --prefix --keys-only /registry/configmaps/default/ \
            >"${work:?}/keys"
        for name in "${objects[@]}"; do
            grep -q "/$name$" "$work/keys" || fail "node$machine has lost $name"
        done
    done
}
