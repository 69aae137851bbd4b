# The part that follows docs/operating/helm.md. Each step begins with what the one before has left.
# shellcheck shell=bash

chart_steps=(install lose_one resize roll_back undo_shrink upgrade_pods drain renew start_archiver
    change_password lose_all lose_majority stop_majority use_empty_dirs remove_user do_without_tls move_from_etcd
    apply_template)

part_chart() {
    start_nodes
    run_steps "${chart_steps[@]/#/chart_}"
}

# run_steps FUNCTION...
run_steps() {
    local name begun
    for name; do
        begun=$SECONDS
        "$name"
        note "the step took $((SECONDS - begun)) s"
    done
}

# chart_image: prints the name under which the chart looks for the image.
chart_image() {
    echo "registry.example/quoin:$(sed -n 's/^appVersion: //p' tools/chart/Chart.yaml)"
}

start_nodes() {
    local machine
    step "three nodes start, with DNS, services, volumes and a bucket"
    pack_kubernetes "${new_kubernetes:?}"
    pack_etcd "$new_kubernetes"
    pack_quoin "$(chart_image)" registry.example/quoin:99.0.0
    pack_programs test.example/writer:1 null build/bin/writer
    for machine in 1 2 3; do start_machine "$machine" "$new_kubernetes"; done
    init "$new_kubernetes" etcd
    for machine in 2 3; do
        on "$machine" bash -c "$(on 1 kubeadm token create --print-join-command) ${ignore_preflight:?}"
    done
    kube taint node node1 node-role.kubernetes.io/control-plane-
    kube label namespace default pod-security.kubernetes.io/enforce=restricted
    start_services 1 2 3
    start_dns
    create_volumes
    start_bucket
    use_helm "${QUOIN_HELM:-${helm_versions[-1]:?}}"
    cp "$(tools/package chart | tail -n 1)" "${work:?}/node1/root"
    kube wait --for condition=ready --timeout "${patience:?}s" nodes --all
}

chart_install() {
    step "the chart installs with only the image"
    follow_chart Install 1
    expect_size 3
    note_start quoin-{0,1,2}
    members 'map(.spec.nodeName) | unique | length == 3' || fail "the members share a node"
    ctl auth status | grep 'Status: true'
    has_password "$(secret quoin-root-password password)"
    follow_chart "Connect an application" 1
    start_writer quoin-client-app
}

chart_lose_one() {
    local id
    step "a pod and its volume are deleted"
    id=$(member_id quoin-1)
    follow_chart "Lost volumes and quorum loss" 1
    expect_size 3
    [ "$(member_id quoin-1)" != "$id" ] || fail "the empty member has kept its id"
    note_start quoin-1
    expect_writes
}

# hook_runs: prints how often the hook's job has been created.
hook_runs() {
    kube get events --field-selector involvedObject.name=quoin-shrink,reason=SuccessfulCreate --output json |
        jq '.items | length'
}

chart_resize() {
    local size previous=3 pod secrets runs begun
    pod=$(members '.[0].metadata.uid')
    secrets=$(kube get secrets --selector app.kubernetes.io/instance=quoin --output 'jsonpath={..data}')
    for size in 5 3 1 3; do
        step "the size changes from $previous to $size"
        runs=$(hook_runs) begun=$SECONDS
        upgrade "replicas=$size"
        expect_size "$size"
        note "that took $((SECONDS - begun)) s"
        [ "$(hook_runs)" -eq $((runs + (size < previous))) ] || fail "only a shrink may wait for the hook, and must"
        [ "$size" -lt "$previous" ] || note_start "quoin-$((size - 2))" "quoin-$((size - 1))"
        expect_writes
        previous=$size
    done
    [ "$(members '.[0].metadata.uid')" = "$pod" ] || fail "a change of the size has restarted a member"
    [ "$(kube get secrets --selector app.kubernetes.io/instance=quoin --output 'jsonpath={..data}')" = "$secrets" ] ||
        fail "an upgrade has changed a secret"
}

chart_roll_back() {
    step "a rollback shrinks to one member, and another one grows to three"
    on 1 helm rollback quoin
    expect_size 1
    expect_writes
    on 1 helm rollback quoin
    expect_size 3
    expect_writes
}

chart_undo_shrink() {
    step "a shrink has removed members, but not their pods; they come back"
    ctl member want quoin-0=https://quoin-0.quoin-peers.default.svc:2380
    eventually members 'map(ready) | length == 1'
    follow_chart "Scale up or down" 2
    expect_size 3
    expect_writes
}

chart_upgrade_pods() {
    local machine
    step "a rolling upgrade changes the image and the seccomp profile"
    for machine in 1 2 3; do
        install -D -m 644 docs/examples/containers/seccomp.json "$work/node$machine/var/lib/kubelet/seccomp/quoin.json"
    done
    upgrade image.tag=99.0.0,ioUringProfile=quoin.json
    expect_size 3
    members 'all(.spec.containers[0].image | endswith(":99.0.0"))'
    expect_writes
}

chart_drain() {
    local node
    step "a node is drained"
    node=$(members 'map(.spec.nodeName) - ["node1"] | first')
    kube drain "$node" --delete-emptydir-data --force --timeout "${patience}s"
    expect_size 3
    members "all(.spec.nodeName != \"$node\")"
    kube uncordon "$node"
    expect_writes
}

has_logged() {
    kube logs "$1" >"$work/pod.log" && grep -E -m 1 "$2" "$work/pod.log"
}

chart_renew() {
    local pods pod authority
    step "renewed certificates restart no member, and the authority stays"
    pods=$(members 'map(.metadata.uid)') authority=$(secret quoin-member ca.crt)
    upgrade tls.days=365
    for pod in quoin-{0,1,2}; do eventually has_logged "$pod" "reloaded the certificates"; done
    expect_size 3
    [ "$(members 'map(.metadata.uid)')" = "$pods" ] || fail "the renewal has restarted a member"
    [ "$(secret quoin-member ca.crt)" = "$authority" ] || fail "the authority has changed"

    refuses_upgrade tls.source=cert-manager "would replace the CA"
    refuses_upgrade tls.enabled=false,auth.users.app.passwordSecret=app "cannot change"
    kube get secret quoin-authority --output json >"$work/authority.json"
    kube delete secret quoin-authority
    refuses_upgrade replicas=3 "quoin-authority is missing"
    kube create --filename - <"$work/authority.json"
    expect_writes
}

# archive_has_all: the archive is in order, and has the store's current revision.
archive_has_all() {
    local revision
    revision=$(store_revision)
    eventually follow_chart "Backup and disaster recovery" 2
    eventually archive_reaches "$revision"
}

archive_reaches() {
    follow_chart "Backup and disaster recovery" 2 status "status --prometheus -" |
        awk -v wanted="$1" '/^quoin_archive_revision/ && $NF >= wanted { found = 1 } END { exit !found }'
}

chart_start_archiver() {
    step "the archiver starts, on a bucket with a private CA"
    follow_chart "Backup and disaster recovery" 1 "=bucket" "=bucket,archive.caBundle.configMap=bucket-ca --set 'auth.schedule=* * * * *'"
    expect_size 3
    archive_has_all
    kube rollout status deployment/quoin-archiver --timeout "${patience}s"
    expect_writes
}

chart_change_password() {
    local old
    step "root's password changes"
    old=$(secret quoin-root-password password)
    follow_chart "The root password" 1 NEW second
    eventually has_password second
    ! has_password "$old" || fail "the old password still works"
    expect_writes
    kube delete pod writer
    archive_has_all
}

store_revision() {
    ctl get greeting --write-out json | jq .header.revision
}

# expect_bump REVISION: the store has begun a new history, far above this revision of the old one.
expect_bump() {
    [ "$(store_revision)" -ge $(($1 + 1000000000)) ] || fail "the new history reuses revisions"
}

chart_lose_all() {
    local keys archiver revision
    local state='jsonpath={..metadata.uid} {..restartCount}' selector=app.kubernetes.io/component=archiver
    step "all volumes are lost, and the members wait"
    keys=$(ctl get --prefix "") archiver=$(kube get pods --selector $selector --output "$state")
    revision=$(store_revision)
    lose_volumes quoin-{0,1,2}
    # The archive has the second password.
    follow_chart "The root password" 1 NEW third
    eventually has_logged quoin-0 bootstrap-restore
    members 'all(any(ready; .) | not)' || fail "an empty member is ready"

    step "they restore the archive, and the archiver goes on"
    follow_chart "Backup and disaster recovery" 3
    expect_size 3
    note_start quoin-{0,1,2}
    [ "$(ctl get --prefix "")" = "$keys" ] || fail "the restored keys differ"
    expect_bump "$revision"
    ctl put restored once
    archive_has_all
    eventually has_password third

    step "after another loss, they restore it by themselves"
    keys=$(ctl get --prefix "") revision=$(store_revision)
    lose_volumes quoin-{0,1,2}
    expect_size 3
    note_start quoin-{0,1,2}
    [ "$(ctl get --prefix "")" = "$keys" ] || fail "the restored keys differ"
    expect_bump "$revision"
    ctl put restored twice
    archive_has_all
    [ "$(kube get pods --selector $selector --output "$state")" = "$archiver" ] || fail "the archiver has restarted"
}

chart_lose_majority() {
    local keys chain survivor revision
    step "three of five volumes are lost, and a survivor goes on when it is named"
    upgrade replicas=5
    expect_size 5
    keys=$(ctl get --prefix "") revision=$(store_revision)
    lose_volumes quoin-{2,3,4}
    eventually members 'length == 5 and all(.status.containerStatuses[0].started and (any(ready; .) | not))'
    # Neither of these needs a leader.
    upgrade replicas=5
    on 1 helm rollback quoin
    survivor=$({ ctl recover || true; } | grep -o -m 1 'quoin-0@[0-9a-f]*')
    follow_chart "Lost volumes and quorum loss" 2 quoin-0@5f3a9c0e12d4b678 "$survivor"
    expect_size 5
    [ "$(ctl get --prefix "")" = "$keys" ] || fail "the survivor's keys differ"
    expect_bump "$revision"
    upgrade forceNewClusterOn=,replicas=3
    expect_size 3
    eventually has_logged deployment/quoin-archiver "chain-[^ ]* is not accepted" >"$work/undecided"
    chain=$(grep -o 'chain-[^ ]*' "$work/undecided")
    follow_chart "Backup and disaster recovery" 2 status "accept --chain $chain"
    archive_has_all
}

chart_stop_majority() {
    local keys
    step "kubectl scale stops the majority; scaling back loses nothing"
    keys=$(ctl get --prefix "")
    kube scale statefulset quoin --replicas 1
    eventually members 'length == 1 and all(any(ready; .) | not)'
    kube scale statefulset quoin --replicas 3
    expect_size 3
    [ "$(ctl get --prefix "")" = "$keys" ] || fail "the keys differ"
}

chart_use_empty_dirs() {
    step "a rolling upgrade replaces three members with emptyDir"
    remove_release
    follow_chart Install 1 --wait-for-jobs "--wait-for-jobs --set persistence.enabled=false"
    expect_size 3
    follow_chart "Connect an application" 1
    start_writer quoin-client-app
    upgrade image.tag=99.0.0
    expect_size 3
    note_start quoin-{0,1,2}
    expect_writes
    kube delete pod writer
}

chart_remove_user() {
    step "the last declared user is removed from the values"
    ctl user add manual --no-password
    upgrade auth.users.app=null
    expect_size 3
    [ "$(ctl user list | xargs)" = "manual root" ] || fail "the chart has not deleted exactly its own user"
}

chart_do_without_tls() {
    step "without TLS, a cluster whose setup fails refuses keys"
    remove_release
    kube create secret generic given --from-literal "password=$(printf %088d 0)"
    on 1 sh -c 'helm install quoin quoin-*.tgz \
        --set image.repository=registry.example/quoin,tls.enabled=false,replicas=1,auth.existingSecret=given'
    eventually members 'any(ready)'
    fails_with "auth setup" on 1 etcdctl --endpoints "$(members '.[0].status.podIP'):2379" put anonymous yes

    step "the jobs log in with a password that ends in a line break"
    kube patch secret given --patch '{"stringData": {"password": "given\n"}}'
    upgrade replicas=1
    expect_size 1
    has_password given
    upgrade replicas=3
    expect_size 3
    upgrade replicas=1
    expect_size 1
    ctl auth status | grep 'Status: true'
}

# This etcd has the names of Bitnami's chart, but not its image.
chart_move_from_etcd() {
    local section="Migrate from Bitnami's chart" etcdctl=(kube exec etcd -- etcdctl) key
    step "the data of an etcd moves into a new release"
    remove_release
    kube create secret generic etcd --from-literal etcd-root-password=old
    run_pod etcd "$(default_image "$new_kubernetes" etcd)" etcd etcd --data-dir /tmp/etcd \
        --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
    kube expose pod etcd --port 2379
    eventually "${etcdctl[@]}" put moved yes
    key=$("${etcdctl[@]}" get moved --write-out json | jq '.kvs, .header.revision')
    "${etcdctl[@]}" user add root:old
    "${etcdctl[@]}" auth enable
    eventually "${etcdctl[@]}" --endpoints etcd:2379 --user root:old get moved
    follow_chart "$section" 1
    follow_chart "$section" 2
    expect_size 3
    [ "$(ctl --user root:old get moved --write-out json | jq '.kvs, .header.revision')" = "$key" ] ||
        fail "the key or the store's revision has not moved"
    kube delete pod/etcd service/etcd
}

# sync_release VALUES: does what Argo CD does. It runs the hook, also before the first sync, and then applies the rest.
sync_release() {
    local template=(on 1 sh -c 'helm template quoin quoin-*.tgz --values values.yaml "$@"' - --set "$1")
    "${template[@]}" --show-only templates/shrink.yaml | kube create --filename -
    kube wait --for condition=complete --timeout "${patience}s" job/quoin-shrink
    kube delete job --selector app.kubernetes.io/instance=quoin
    "${template[@]}" --no-hooks | kube apply --filename -
}

chart_apply_template() {
    step "helm template installs, grows and shrinks a cluster with given secrets"
    remove_release
    manual=docs/operating/helm.md block "Argo CD and \`helm template\`" 1 >"$work/node1/root/values.yaml"
    follow_chart Certificates 1
    kube create secret generic root-password --from-literal password=given
    sync_release replicas=1
    expect_size 1
    has_password given
    start_writer pki-app
    sync_release replicas=3
    expect_size 3
    sync_release replicas=1
    expect_size 1
    expect_writes
    on 1 sh -c 'helm template quoin quoin-*.tgz --values values.yaml --set fullnameOverride=other \
        --show-only templates/name.yaml' | fails_with immutable kube apply --filename -
}
