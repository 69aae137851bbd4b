{{- /* Refuses the values that the schema cannot judge, or cannot explain. It creates no object. */ -}}
{{- $name := include "quoin.name" . -}}
{{- $tls := .Values.tls -}}

{{- if not .Values.image.repository -}}
{{- fail "image.repository is missing: push quoin's image to your registry, and set this value to its name" -}}
{{- end -}}

{{- if and (not .Values.persistence.enabled) (lt (int .Values.replicas) 3) -}}
{{- fail "persistence.enabled=false needs at least three replicas: with fewer, the loss of one pod loses the data or the majority" -}}
{{- end -}}

{{- with .Values.forceNewClusterOn -}}
{{- $pod := regexReplaceAll "@[0-9a-fA-F]{16}$" . "" -}}
{{- if not (has $pod (include "quoin.pods" $ | splitList ",")) -}}
{{- fail (printf "forceNewClusterOn is %s, but must be one of %s, which may be followed by @ and the id of a history" . (include "quoin.pods" $)) -}}
{{- else if not $.Values.persistence.enabled -}}
{{- fail "forceNewClusterOn needs persistence: it replaces the survivor's pod, which would lose the last copy of the data. Save a snapshot of the survivor instead" -}}
{{- end -}}
{{- end -}}

{{- if and .Values.archive.restore (not .Values.archive.url) -}}
{{- fail "archive.restore needs archive.url" -}}
{{- end -}}

{{- if or (has $tls.memberCommonName $tls.clients) (eq $tls.memberCommonName "root") -}}
{{- fail (printf "a client would get the common name %s, and could act as a member: change tls.clients or tls.memberCommonName" $tls.memberCommonName) -}}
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

{{- /*
A cluster answers with a list, even if that has no items. Without a cluster, the chart cannot tell an
installation from an upgrade, so it must not create anything at random.
*/ -}}
{{- if not (lookup "v1" "Service" .Release.Namespace "") -}}
{{- if and $tls.enabled (eq $tls.source "chart") -}}
{{- fail "the chart cannot read the cluster, as under `helm template` or Argo CD, so each run would replace the certificate authority. Set tls.source to cert-manager or secrets, or add --dry-run=server" -}}
{{- end -}}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) -}}
{{- fail "the chart cannot read the cluster, as under `helm template` or Argo CD, so each run would replace root's password. Set auth.existingSecret, or add --dry-run=server" -}}
{{- end -}}
{{- end -}}

{{- with (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members")).data -}}
{{- if ne (splitList "," .members | first) (include "quoin.members" $ | splitList "," | first) -}}
{{- fail "tls.enabled cannot change after the installation, because the members would lose each other. Install another release, and move the data there" -}}
{{- end -}}
{{- if and $tls.enabled (ne $tls.source .tlsSource) (ne $tls.source "secrets") (not $tls.issuerRef) -}}
{{- fail (printf "changing tls.source from %s to %s would replace the certificate authority. To do that on purpose, use tls.source=secrets" .tlsSource $tls.source) -}}
{{- end -}}
{{- end -}}
