# The part that upgrades releases of chart 0.6.0, and follows docs/operating/subchart.md. Each step begins
# with what the one before has left.
# shellcheck shell=bash

# The first chart installs the last release's image, which is the oldest that today's chart supports.
# shellcheck disable=SC2034 # `run` builds the programs of this release.
old_chart=cb2be652 old_release=1b0f7d45 old_tag=0.10.0

part_subchart() {
    pack_programs "registry.example/quoin:$old_tag" null "${QUOIN_OLD_PROGRAMS:?}"/{quoin,quoinctl}
    start_nodes
    mkdir "${work:?}/node1/root/old"
    git archive "$old_chart" tools/chart docs/examples/monitoring | tar -x -C "$work/node1/root/old"
    # Only Helm 3 needs the chart's help to roll back.
    use_helm "${helm_versions[0]:?}"
    run_steps install_old_chart roll_back_failed_upgrade upgrade_old_chart roll_back_failed_upgrade \
        refuse_before_hooks expand_volumes adopt_conventions restore_elsewhere
    use_helm "${helm_versions[-1]}"
    run_steps install_parent separate_old_copies
}

install_old_chart() {
    step "chart 0.6.0 installs, with global values that it ignores"
    on 1 helm install quoin old/tools/chart --wait --wait-for-jobs --set "image.tag=$old_tag" \
        --set image.repository=registry.example/quoin,global.imageRegistry=other.example,global.defaultStorageClass=other
    ctl role add app
    ctl role grant-permission app readwrite /app/ --prefix
    ctl user add app --no-password
    ctl user grant-role app app
    start_writer quoin-client-app
    refuses_upgrade fullnameOverride=other "name cannot change"
}

roll_back_failed_upgrade() {
    step "the API server refuses an upgrade, and Helm 3 rolls it back"
    refuses_upgrade statefulSetPatch.spec.minReadySeconds=-1 "cannot patch"
    on 1 helm rollback quoin
    expect_size 3
    expect_writes
}

upgrade_old_chart() {
    local claims ids
    claims=$(kube get pvc --output name) ids=$(ctl member list)
    step "the release upgrades in place, first with its old image and its old defaults"
    on 1 sh -c 'helm upgrade quoin quoin-*.tgz --reuse-values' |
        grep "global.imageRegistry is ignored"
    expect_size 3
    upgrade image.tag=
    expect_size 3
    members "all(.spec.containers[0].image == \"$(chart_image)\")"
    [ "$(kube get pvc --output name)" = "$claims" ] || fail "the PVCs have changed"
    [ "$(ctl member list)" = "$ids" ] || fail "the members have changed"
    expect_writes
}

refuse_before_hooks() {
    step "a shrink with a change that must fail removes no member"
    refuses_upgrade replicas=1,persistence.size=40Gi "persistence cannot change"
    refuses_upgrade replicas=1,persistence.storageClass=- "persistence cannot change"
    refuses_upgrade persistence.enabled=false "persistence cannot change"
    refuses_upgrade replicas=1,resources.requests.memory=4Gi "above the limit"
    refuses_upgrade replicas=1,fullnameOverride=other "name cannot change"
    refuses_upgrade replicas=1,helmConventions=true "selector"
    refuses_upgrade replicas=1,tls.memberCommonName=other "memberCommonName cannot change"
    refuses_upgrade replicas=1,auth.passwordKey=other "has no key"
    has_size 3
    # The same size in another unit is no change.
    upgrade persistence.size=20480Mi,global.imageRegistry=,global.defaultStorageClass=
}

# No driver resizes these volumes; the step checks what Kubernetes and Helm accept.
expand_volumes() {
    local pods
    step "the volumes are expanded"
    pods=$(members 'map(.metadata.uid)')
    follow_chart "Expand the PVCs" 1
    expect_size 3
    [ "$(members 'map(.metadata.uid)')" = "$pods" ] || fail "a member has restarted"
    expect_writes
    kube get statefulset,pvc --output json | jq --exit-status '[.. | .requests?.storage // empty] | unique == ["40Gi"]'
}

adopt_conventions() {
    step "the release gets the full selector"
    manual=docs/release-notes.md follow 1 "Upgrade from chart 0.6.0" 1
    expect_size 3
    expect_writes
    kube delete pod writer
}

# volume_of NAMESPACE PVC: prints the directory of a bound volume.
volume_of() {
    echo "$work/volumes/$(kube --namespace "$1" get pvc "$2" --output 'jsonpath={.spec.volumeName}' | cut -d- -f2)"
}

restore_elsewhere() {
    local keys claim
    step "the volumes are restored into another namespace"
    keys=$(ctl get --prefix "")
    on 1 helm uninstall quoin --wait
    eventually members 'length == 0'
    kube create namespace restored
    kube config set-context --current --namespace restored
    for claim in data-quoin-{0,1,2}; do
        kube --namespace default get pvc "$claim" --output json |
            jq '{apiVersion, kind, metadata: (.metadata | {name}), spec: (.spec | del(.volumeName))}' | kube create --filename -
        kube wait --for 'jsonpath={.status.phase}=Bound' --timeout "${patience:?}s" "pvc/$claim"
        cp -a "$(volume_of default "$claim")/." "$(volume_of restored "$claim")"
    done
    on 1 sh -c 'helm install quoin quoin-*.tgz --set helmConventions=true,image.repository=registry.example/quoin'
    eventually has_logged quoin-0 'peers.default.svc.*peers.restored.svc|peers.restored.svc.*peers.default.svc'
    follow_chart "Restore into another namespace" 1
    expect_size 3
    [ "$(ctl get --prefix "")" = "$keys" ] || fail "the restored keys differ"
    remove_release
    kube config set-context --current --namespace default
}

# write_parent CHART: writes the manual's parent chart, with this file or directory as its subchart.
write_parent() {
    local parent=$work/node1/root/shop
    rm -rf "$parent"
    mkdir -p "$parent/charts"
    manual=docs/operating/subchart.md block "Two clusters in one chart" 1 |
        sed 's/version: [0-9.]*,/version: "*",/' >"$parent/Chart.yaml"
    cp --recursive --dereference "$1" "$parent/charts"
}

# selects SERVICE POD...: the Service leads to exactly these pods.
selects() {
    kube get endpointslices --selector "kubernetes.io/service-name=$1" --output json |
        jq --exit-status '[.items[].endpoints[]?.targetRef.name] | sort == $ARGS.positional' --args "${@:2}"
}

install_parent() {
    local cluster
    step "one helm install starts a parent's two clusters, and its applications write as declared users"
    write_parent "$work"/node1/root/quoin-*.tgz
    manual=docs/operating/subchart.md block "Two clusters in one chart" 2 >"$work/node1/root/shop/values.yaml"
    install -D -t "$work/node1/root/shop/templates" "${here:?}/applications.yaml"
    manual=docs/operating/subchart.md follow 1 "Two clusters in one chart" 3
    for cluster in shop-{config,locks}; do
        selects "$cluster" "$cluster"-{0,1,2}
        eventually has_logged "deployment/$cluster-writer" '^[0-9]{3,} [0-9]+$'
    done
    [ "$(kube exec shop-config-0 -- quoinctl user list | xargs)" = "app root" ] || fail "config has other users"
    [ "$(kube exec shop-locks-0 -- quoinctl user list | xargs)" = "root worker" ] || fail "locks has other users"
    fails_with "permission denied" kube exec shop-locks-0 -- quoinctl --user worker:only-for-tests put /other 1
    on 1 helm uninstall shop --wait
}

separate_old_copies() {
    local old=config.fullnameOverride=a,locks.fullnameOverride=b new=
    local alias
    for alias in config locks; do
        old+=,$alias.image.repository=registry.example/quoin,$alias.replicas=1,$alias.tls.enabled=false,$alias.auth.enabled=false
        new+=,$alias.helmConventions=true,$alias.nameOverride=quoin
    done
    step "two copies of chart 0.6.0 upgrade, and are separated"
    write_parent "$work"/node1/root/quoin-*.tgz
    fails_with "would select the members of both" on 1 helm install twins ./shop --set "$old"
    write_parent "$work/node1/root/old/tools/chart"
    on 1 helm install twins ./shop --set "$old,config.image.tag=$old_tag,locks.image.tag=$old_tag"
    eventually selects a a-0 b-0
    eventually kube exec a-0 -- quoinctl put owner a

    write_parent "$work"/node1/root/quoin-*.tgz
    on 1 helm upgrade twins ./shop --set "$old"
    kube rollout status --timeout "${patience}s" statefulset/a statefulset/b
    kube delete statefulset a b --cascade=orphan
    on 1 helm upgrade twins ./shop --set "$old$new" --wait --wait-for-jobs
    eventually selects a a-0
    eventually selects b b-0
    [ "$(kube exec a-0 -- quoinctl get owner --print-value-only)" = a ] || fail "the key is lost"
}
