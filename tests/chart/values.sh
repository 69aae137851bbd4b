# shellcheck shell=bash
# Checks that each form of a value is honoured or refused. tests/chart/run sources this file.
# shellcheck disable=SC2016,SC2154 # The variables in single quotes are jq's; tests/chart/run sets the others.

# notes_say VALUES TEXT: `helm template` prints no notes, so the copy of the chart has them as a manifest.
notes_say() {
    chart=$work/notes render "$1" | jq --exit-status --arg text "$2" 'any(.[].notes | values; contains($text))'
}
copy_chart "$work/notes"
echo 'notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}' >"$work/notes/templates/notes.yaml"

while IFS='|' read -r values text; do
    expect "$values is refused" refuses "$values" "$text"
done <<'END'
compaction.mode=revision|needs a number of revisions
resources.requests.memory=4Gi|above the limit of 2Gi
resources.limits.cpu=100m|above the limit of 100m
jobResources.requests.memory=1G|jobResources.limits.memory
resources.limits.memory=2GB|memory
resources.limit.memory=4Gi|limit
pinThreads=never|pinThreads
pinThreads=false,extraArgs={--pin-threads}|pinThreads conflicts
persistence.size=0Gi|size
image.repository=example/quoin:1|put it into image.tag
image.tag=sha256:abc|tag
tls.issuerRef.kind=Issuer|name
tls.extraHosts={https://a}|extraHosts
auth.schedule=daily|schedule
auth.users.root.read={/}|cannot declare root
auth.users.quoin-member.read={/}|could act as a member
auth.users.a.prefixes={/}|prefixes
auth.users.a.readwrite={}|readwrite
auth.users.a.roles={b}|declare it in auth.roles
auth.users.a.read={/},tls.enabled=false|needs a passwordSecret
auth.users.a.read={/},auth.enabled=false|need auth.enabled
auth.users.a_b.read={/},tls.clients={a-b}|would share the Secret
archive.caBundle.secret=ca|needs archive.url
archive.existingSecret=keys|needs archive.url
archive.env.AWS_REGION=r|needs archive.url
podLabels.a=b c|podLabels
commonLabels.quoin/cluster=other|commonLabels cannot change quoin/cluster
jobAnnotations.helm\.sh/hook=post-install|cannot have helm.sh/hook
jobAnnotations.argocd\.argoproj\.io/hook=Sync|cannot have argocd.argoproj.io/hook
podSecurityContext.runAsUser=0|runAsNonRoot=false
serviceAccount.create=false,serviceAccount.annotations.a=b|cannot annotate
networkPolicy.clients[0].matchLabels.a=b|matchLabels
networkPolicy.egress.extraRules[0].ports[0].port=443|needs networkPolicy.egress.enabled
extraEnv[0].name=ETCD_NAME|both the variable ETCD_NAME and the flag --name
extraEnv[0].name=POD_NAME|already in use
extraVolumes[0].name=data|already in use
extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a|needs the volume a
extraVolumeMounts[0].name=data,extraVolumeMounts[0].mountPath=/a,archive.url=s3://b|the archiver, which has no volume data
statefulSetPatch.spec.replicas=1|replicas
statefulSetPatch.spec.template.spec.containers[0].name=quoin,statefulSetPatch.spec.template.spec.containers[0].args={--poll}|add yours to extraArgs
statefulSetPatch.spec.template.spec.containers[0].name=etcd|without an image
statefulSetPatch.spec.template.spec.containers[0].image=a|needs the field name
statefulSetPatch.spec.template.metadata.labels.app\.kubernetes\.io/name=a|cannot change the label
END
name=1st expect "a release whose name cannot name a Service" refuses "" "set fullnameOverride"

globals=global.imageRegistry=mirror:5000,global.defaultStorageClass=fast
expect "global values apply" holds "helmConventions=true,$globals,image.repository=ghcr.io/example/quoin,image.tag=t" '
    all(pods[].containers[]; .image == "mirror:5000/example/quoin:t") and claim.storageClassName == "fast"'
expect "global values change nothing without helmConventions" equal . "" "$globals"
for value in imageRegistry defaultStorageClass; do
    expect "the notes name $value" notes_say "$globals" "global.$value is ignored"
done
expect "the notes name a label without effect" notes_say 'podLabels.app\.kubernetes\.io/name=a' "podLabels cannot change"
expect "a dash means no storage class" holds "helmConventions=true,$globals,persistence.storageClass=-" \
    'claim.storageClassName == ""'
expect "pull secrets merge in both forms" holds 'global.imagePullSecrets[0].name=a,image.pullSecrets={a,b}' \
    'all(pods[]; .imagePullSecrets == [{name: "a"}, {name: "b"}])'
expect "a request may equal its limit" holds resources.requests.memory=2048Mi 'server.resources.requests.memory == "2048Mi"'
expect "an address becomes an IP SAN" holds 'tls.extraHosts={10.0.0.1,::1,a.example}' '
    map(.spec | select(.dnsNames))[0] | .ipAddresses == ["10.0.0.1", "::1"] and .dnsNames[-1] == "a.example"'
expect "a name that looks like a boolean stays a string" holds fullnameOverride=no 'member.spec.serviceAccountName == "no"'

long=a-release-whose-name-has-forty-characters
name=$long-1 render helmConventions=true >"$work/long"
name=$long-2 expect "long names stay distinct" holds helmConventions=true \
    '. + $other[0] | are_distinct and all(.metadata.name | length <= 63)' --slurpfile other "$work/long"

expect "common labels and annotations are everywhere but on the PVCs" holds "$everything,$platform" '
    all(.. | objects | select(has("metadata")); (.kind == "PersistentVolumeClaim") !=
        (.metadata | .labels.team == "t" and .annotations.owner == "o"))'
expect "the jobs' labels override the pods', only for the jobs" holds "$everything,$platform,jobLabels.a=job" '
    [.. | objects | select(.spec.containers?).metadata.labels | select(.a == "b")["app.kubernetes.io/component"]] |
    sort == ["archiver", "member"]'
expect "annotations leave the hook a hook" holds "$platform" \
    'job("shrink") | hook == "pre-upgrade,pre-rollback" and .metadata.annotations.mesh == "off"'
expect "the members and the archiver get the extras and the bucket's CA" holds "$everything,$platform,archive.caBundle.secret=ca" '
    all(member.spec, the("Deployment").spec.template.spec; .serviceAccountName == "account" and
        any(.volumes[]; .secret.secretName == "ca") and (.containers[0] |
        any(.env[]; .name == "EXTRA") and any(.env[]; .name == "AWS_CA_BUNDLE") and any(.volumeMounts[]; .name == "extra")))'
expect "only the clients' Service gets the type" holds "$platform" '
    map(select(.spec.type == "NodePort" and .metadata.annotations.lb == "internal").metadata.name) == ["quoin"]'
expect "a given ServiceAccount is not created, and the first hook does without it" \
    holds serviceAccount.create=false,serviceAccount.name=given,priorityClassName=high '
    all(.kind != "ServiceAccount") and member.spec.serviceAccountName == "given" and
    (job("shrink").spec.template.spec | .serviceAccountName == null and .priorityClassName == null)'
expect "affinity adds to spread" holds \
    'spread.nodes=required,affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack' \
    '[member.spec.affinity.podAntiAffinity[][].topologyKey] == ["rack", "kubernetes.io/hostname"]'
expect "the egress policy covers all pods, DNS and the members" holds "$everything,$platform" '
    map(select(.spec.egress))[0].spec as $policy |
    all(.. | objects | select(.spec.containers?); is_selected($policy.podSelector.matchLabels)) and
    (member | is_selected($policy.egress[0].to[0].podSelector.matchLabels)) and
    [53, 2379, 2380] - [$policy.egress[].ports[].port] == []'

container='statefulSetPatch.spec.template.spec.containers[0]'
expect "a patch merges, adds and deletes" holds "$container.name=quoin,$container.readinessProbe.periodSeconds=5\
,$container.env[0].name=A,$container.livenessProbe.\$patch=delete,$container.securityContext.readOnlyRootFilesystem=false" '
    server | .readinessProbe.periodSeconds == 5 and .readinessProbe.httpGet.path == "/readyz" and
    [.env[0, -2, -1].name] == ["POD_NAME", "A", "ETCD_PIN_THREADS"] and
    .livenessProbe == null and .securityContext.readOnlyRootFilesystem == false'

guaranteed=resources.requests.memory=2048Mi,resources.requests.cpu=2000m,resources.limits.cpu=2
init='statefulSetPatch.spec.template.spec.initContainers[0]'
while IFS='|' read -r values setting; do
    expect "ETCD_PIN_THREADS is '$setting' with '$values'" holds "$values" \
        '[server.env[] | select(.name == "ETCD_PIN_THREADS").value | strings] | join(",") == $v' --arg v "$setting"
done <<END
|false
pinThreads=null|false
pinThreads=true|true
extraArgs={--cores=2-5}|
extraArgs={--pin-threads}|
extraEnv[0].name=ETCD_CORES,extraEnv[0].value=2-5|
extraEnv[0].name=ETCD_PIN_THREADS,extraEnv[0].value=T|T
$guaranteed|
resources.requests=null,resources.limits.cpu=2|
$guaranteed,pinThreads=false|false
$guaranteed,resources.requests.cpu=1|false
$guaranteed,resources.requests.memory=1Gi|false
$guaranteed,resources.requests.cpu=1500m,resources.limits.cpu=1500m|false
$guaranteed,$init.name=a,$init.image=a|false
END

expect "only a cluster with auth.enabled waits for its setup" \
    differ 'any(server.env[]; .name == "ETCD_REQUIRE_AUTH_SETUP")' "" auth.enabled=false
expect "the job runs again for another prefix" differ 'job("setup").metadata.name' 'auth.users.a.read={/a}' 'auth.users.a.read={/b}'
expect "users restart no member" equal member "" 'auth.users.a.read={/a}'
expect "null removes a user" equal . "" auth.users.a=null
users_file='map(.data["users.json"] | values | fromjson)'
expect "an empty declaration is applied by the Job and the CronJob" holds "" "$users_file"' ==
    [{owner: "helm", users: {}, roles: {}}] and
    [pods[].containers[] | select(.name == "auth").args[0]] == ["--apply", "--apply"]'
name=other expect "the owner does not depend on the release's name" holds "$platform" "$users_file"'[0].owner == "helm"'
expect "the last release's image gets no owner, which it would refuse" holds 'image.tag=0.10.0,auth.users.a.read={/a}' \
    "$users_file"' | map(keys) == [["roles", "users"]]'
expect "the notes say that this image deletes no user" notes_say image.tag=0.10.0 "is not deleted"
expect "another chart's global value may have any shape" equal . "" global.compatibility=none
