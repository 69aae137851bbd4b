{{- /* Rejects invalid values that the schema cannot detect or explain. It creates no object. */ -}}
{{- $tls := .Values.tls -}}
{{- $users := include "quoin.withoutNulls" .Values.auth.users | fromJson -}}
{{- $roles := include "quoin.withoutNulls" .Values.auth.roles | fromJson -}}

{{- if not .Values.image.repository -}}
{{- fail "image.repository is missing: push quoin's image to your registry, and set this value to its name" -}}
{{- else if regexMatch ":[^/]*$" .Values.image.repository -}}
{{- fail "image.repository has a tag or a digest: put it into image.tag, as VERSION or VERSION@sha256:DIGEST" -}}
{{- end -}}

{{- if and (not .Values.persistence.enabled) (lt (int .Values.replicas) 3) -}}
{{- fail "persistence.enabled=false needs at least three replicas: with fewer, losing one pod causes data loss or quorum loss" -}}
{{- end -}}

{{- with .Values.forceNewClusterOn -}}
{{- $pod := regexReplaceAll "@[0-9a-fA-F]{16}$" . "" -}}
{{- if not (has $pod (include "quoin.pods" $ | splitList ",")) -}}
{{- fail (printf "forceNewClusterOn is %s, but must be one of %s, optionally followed by @ and a history id" . (include "quoin.pods" $)) -}}
{{- else if not $.Values.persistence.enabled -}}
{{- fail "forceNewClusterOn needs persistence: it replaces the survivor's pod, which would lose the last copy of the data. Save the survivor's data with 'quoinctl snapshot save --allow-stale' instead" -}}
{{- end -}}
{{- end -}}

{{- range list "restore" "caBundle" "existingSecret" "env" -}}
{{- if and (get $.Values.archive .) (not $.Values.archive.url) -}}
{{- fail (printf "archive.%s needs archive.url" .) -}}
{{- end -}}
{{- end -}}

{{- if or (has $tls.memberCommonName $tls.clients) (hasKey $users $tls.memberCommonName) (eq $tls.memberCommonName "root") -}}
{{- fail (printf "a client would get the CN %s, and could act as a member: rename the user, or change tls.memberCommonName" $tls.memberCommonName) -}}
{{- end -}}
{{- if eq $tls.source "secrets" -}}
{{- if and $tls.enabled (not (and $tls.memberSecret $tls.rootSecret)) -}}
{{- fail "tls.source=secrets needs tls.memberSecret and tls.rootSecret" -}}
{{- end -}}
{{- else if or $tls.memberSecret $tls.rootSecret -}}
{{- fail "tls.memberSecret and tls.rootSecret need tls.source=secrets" -}}
{{- end -}}
{{- if and $tls.issuerRef (ne $tls.source "cert-manager") -}}
{{- fail "tls.issuerRef needs tls.source=cert-manager" -}}
{{- end -}}

{{- if and (or $users $roles) (not .Values.auth.enabled) -}}
{{- fail "auth.users and auth.roles need auth.enabled" -}}
{{- end -}}
{{- if or (hasKey $users "root") (hasKey $roles "root") -}}
{{- fail "auth.users and auth.roles cannot declare root, which the chart creates itself" -}}
{{- end -}}
{{- range $name, $user := $users -}}
  {{- if not (or $user.passwordSecret $tls.enabled) -}}
    {{- fail (printf "auth.users.%s needs a passwordSecret, because there are no certificates without TLS" $name) -}}
  {{- end -}}
  {{- range $user.roles -}}
    {{- if not (or (eq . "root") (hasKey $roles .)) -}}
      {{- fail (printf "auth.users.%s has the role %s: declare it in auth.roles" $name .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if and (eq .Values.compaction.mode "revision") (regexMatch "[hms]" (toString .Values.compaction.retention)) -}}
{{- fail (printf "compaction.retention is the duration %s, but compaction.mode=revision needs a number of revisions, such as 100000" .Values.compaction.retention) -}}
{{- end -}}

{{- if and (not (include "quoin.createsServiceAccount" .)) (or .Values.serviceAccount.annotations .Values.serviceAccountAnnotations) -}}
{{- fail "with serviceAccount.create=false, the chart cannot annotate the ServiceAccount: annotate your own" -}}
{{- end -}}
{{- with .Values.networkPolicy.egress -}}
{{- if and .extraRules (not .enabled) -}}
{{- fail "networkPolicy.egress.extraRules needs networkPolicy.egress.enabled" -}}
{{- end -}}
{{- end -}}

{{- $set := include "quoin.statefulSet" . | fromYaml -}}
{{- include "quoin.checkMemberPod" $set.spec -}}
{{- include "quoin.checkResources" (list "jobResources" .Values.jobResources) -}}
{{- if .Values.archive.url -}}
  {{- include "quoin.checkResources" (list "archive.resources" .Values.archive.resources) -}}
  {{- $mounts := include "quoin.sharedMounts" . | fromYamlArray -}}
  {{- $volumes := include "quoin.sharedVolumes" . | fromYamlArray -}}
  {{- with include "quoin.mountsWithoutVolume" (list $mounts $volumes) | fromJsonArray | first -}}
    {{- fail (printf "extraVolumeMounts also applies to the archiver, which has no volume %s: mount it with statefulSetPatch" .name) -}}
  {{- end -}}
{{- end -}}

{{- $server := first $set.spec.template.spec.containers -}}
{{- $unpatched := first (include "quoin.unpatchedStatefulSet" . | fromYaml).spec.template.spec.containers -}}
{{- if not (deepEqual $server.args $unpatched.args) -}}
{{- fail "statefulSetPatch would replace the server's flags: add yours to extraArgs" -}}
{{- end -}}
{{- range $label, $value := $set.spec.selector.matchLabels -}}
  {{- if ne (dig "metadata" "labels" $label "" $set.spec.template) $value -}}
    {{- fail (printf "statefulSetPatch cannot change the label %s, which the chart uses to select its pods" $label) -}}
  {{- end -}}
{{- end -}}
{{- range $name := list "commonLabels" "jobLabels" -}}
  {{- with include "quoin.reservedLabels" (list $ (get $.Values $name)) -}}
    {{- fail (printf "%s cannot change %s, which the chart uses to select its pods" $name .) -}}
  {{- end -}}
{{- end -}}
{{- range $name := list "commonAnnotations" "jobAnnotations" -}}
  {{- range $annotation := get $.Values $name | default dict | keys -}}
    {{- if regexMatch "^(helm.sh|argocd.argoproj.io)/hook" $annotation -}}
      {{- fail (printf "%s cannot have %s: the chart manages its own hooks, and reordering them would cause quorum loss during a scale-down" $name $annotation) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
