# shellcheck shell=bash
# Checks the chart as a subchart, under the aliases a and b. tests/chart/run sources this file.
# shellcheck disable=SC2016,SC2154 # The variables in single quotes are jq's; tests/chart/run sets the others.

copy_chart "$work/parent/charts/quoin"
cat >"$work/parent/Chart.yaml" <<'END'
apiVersion: v2
name: parent
version: 1.0.0
dependencies: [{name: quoin, version: "*", alias: a}, {name: quoin, version: "*", alias: b}]
END

# for_both VALUES: prints the values for each alias.
for_both() {
    echo "a.${1//,/,a.},b.${1//,/,b.}"
}

# check_parent HELM_VERSION
check_parent() {
    # The name of the release contains both aliases.
    local -x chart=$work/parent name=lab base=$base helm both
    helm=$(helm_program "$1") base=$(for_both "$base") both=$(for_both helmConventions=true)
    local separate='are_distinct and (map(select(.kind == "StatefulSet").spec.template) as $members |
        map(select(.kind == "Service" or .kind == "StatefulSet" or .kind == "PodDisruptionBudget")) | length == 8 and
        all((.spec.selector | .matchLabels // .) as $selector | $members | map(select(is_selected($selector))) | length == 1))'
    local named=a.fullnameOverride=x,b.fullnameOverride=y
    local ids='[pods[].securityContext | .runAsUser, .runAsGroup, .fsGroup | values] | unique'

    expect "$1: two aliases are two clusters" holds "$both" "$separate"
    expect "$1: each alias declares only its own users" holds "$both,a.auth.users.u.read={/}" '
        map(select(.data["users.json"]) | [.metadata.name, (.data["users.json"] | fromjson.users | keys)]) |
        sort == [["lab-a-users", ["u"]], ["lab-b-users", []]]'
    expect "$1: a new cluster beside one of 0.6.0" holds a.helmConventions=true "$separate"
    expect "$1: two clusters with one nameOverride" holds "$both,$named,$(for_both nameOverride=etcd)" "$separate"
    expect "$1: two clusters with one name" refuses "" "set helmConventions=true"
    expect "$1: an old selector that matches a new cluster" \
        refuses "$named,a.helmConventions=true,a.nameOverride=quoin" "would select the members of both"
    expect "$1: two copies of 0.6.0 keep their selectors" holds "$named" '
        all(.[] | select(.kind == "StatefulSet"); [.spec.selector.matchLabels[]] | sort == ["lab", "member", "quoin"])'

    expect "$1: the switch for OpenShift" holds "$both,$(for_both openShift=true)" "$ids == []"
    expect "$1: the global switch" holds "$both,global.compatibility.openshift.adaptSecurityContext=force" "$ids == []"
    local -x api=security.openshift.io/v1
    expect "$1: OpenShift is detected, and a chosen id stays" \
        holds "$both,a.podSecurityContext.fsGroup=1000680000" "$ids == [1000680000]"
    expect "$1: the switch overrides the detection" holds "$both,a.openShift=false" "$ids == [2379]"
}

for version in "${helm_versions[@]}"; do
    check_parent "$version"
done
