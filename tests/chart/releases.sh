# shellcheck shell=bash
# Checks that the last release's chart upgrades in place, and so does the first chart, whose objects and
# defaults live on in old installations. tests/chart/run sources this file.
#
# releases/COMMIT/values.json has the defaults of a release. Its objects.txt has lines of the form
# `install NAME VALUES`, each followed by what that installation must keep.
# shellcheck disable=SC2154 # tests/chart/run sets the variables.

# The names of the objects, and the fields that Kubernetes does not let an upgrade change. The name of
# the setup job ends with a hash, so that each upgrade runs a new one.
lasting_fields='.[] | [
    .kind, (.metadata.name | sub("-setup-.*"; "-setup")),
    (.spec | .selector, .podSelector, .serviceName, .podManagementPolicy, .volumeClaimTemplates, .clusterIP,
        .secretName | values)]'

# describe_installation CHART RELEASE_DIR NAME VALUES: with all defaults of the release, as after
# `helm upgrade --reuse-values`.
describe_installation() {
    "$helm" template "$3" "$1" --values "$2/values.json" --set "$4" | objects |
        jq --compact-output --sort-keys "$lasting_fields"
}

# default_values CHART
default_values() {
    "$helm" show values "$1" | objects | jq '.[0]'
}

# record_release COMMIT
record_release() {
    local dir=tests/chart/releases/$1 old=$work/old/tools/chart name values
    mkdir -p "$dir" "$work/old"
    git archive "$1" tools/chart docs/examples/monitoring | tar -x -C "$work/old"
    default_values "$old" >"$dir/values.json"
    while read -r name values; do
        echo "install $name $values"
        describe_installation "$old" "$dir" "$name" "$values"
    done >"$dir/objects.txt" <<END
quoin $base,$everything
shop $base,$secrets,persistence.size=40Gi,persistence.storageClass=fast
shop $base,fullnameOverride=store,tls.enabled=false,auth.enabled=false,persistence.enabled=false
a-release-whose-name-has-more-than-forty-characters $base,replicas=1
quoin $base,$everything,$platform
shop $base,helmConventions=true,nameOverride=store,serviceAccount.create=false,global.defaultStorageClass=fast
a-release-whose-name-has-more-than-forty-characters $base,helmConventions=true
END
}

# keeps_values RELEASE_DIR: prints the values that the chart has lost.
keeps_values() {
    default_values "$chart" | jq --exit-status --slurpfile old "$1/values.json" \
        '[$old[0] | paths] - [paths] | ., length == 0'
}

# keeps_objects RELEASE_DIR: the chart may add objects.
keeps_objects() {
    local line name values
    # With --reuse-values, Helm leaves out the defaults of the values that the chart has gained.
    copy_chart "$work/no-defaults"
    rm "$work/no-defaults/values.yaml"
    while read -r line; do
        if [[ $line = "install "* ]]; then
            read -r _ name values <<<"$line"
            describe_installation "$chart" "$1" "$name" "$values" >"$work/today" || return
            describe_installation "$work/no-defaults" "$1" "$name" "$values" | diff "$work/today" - || return
        elif ! grep -qxF -- "$line" "$work/today"; then
            echo "the release $name with $values lacks $line"
            return 1
        fi
    done <"$1/objects.txt"
}
