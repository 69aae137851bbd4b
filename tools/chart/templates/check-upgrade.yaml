{{- /* Rejects an upgrade that would fail or do harm, before any hook runs. It creates no object. */ -}}
{{- $name := include "quoin.name" . -}}
{{- $tls := .Values.tls -}}

{{- /* Without cluster access, the chart cannot tell an installation from an upgrade, so it must not generate random values. */ -}}
{{- if not (include "quoin.canLookUp" .) -}}
{{- if and $tls.enabled (eq $tls.source "chart") -}}
{{- fail "the chart cannot read the cluster (as with `helm template` or Argo CD), so each render would replace the CA. Set tls.source to cert-manager or secrets, or add --dry-run=server" -}}
{{- end -}}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) -}}
{{- fail "the chart cannot read the cluster (as with `helm template` or Argo CD), so each render would replace the root password. Set auth.existingSecret, or add --dry-run=server" -}}
{{- end -}}
{{- end -}}

{{- with (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members")).data -}}
{{- if ne (splitList "," .members | first) (include "quoin.members" $ | splitList "," | first) -}}
{{- fail "tls.enabled cannot change after installation, because the members could no longer reach each other. Install a new release, and migrate the data to it" -}}
{{- end -}}
{{- if and $tls.enabled (ne $tls.source .tlsSource) (ne $tls.source "secrets") (not $tls.issuerRef) -}}
{{- fail (printf "changing tls.source from %s to %s would replace the CA. To rotate the CA deliberately, use tls.source=secrets" .tlsSource $tls.source) -}}
{{- end -}}
{{- end -}}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) -}}
{{- with (lookup "v1" "Secret" .Release.Namespace (include "quoin.passwordSecret" .)).data -}}
{{- if not (hasKey . $.Values.auth.passwordKey) -}}
{{- fail (printf "the Secret %s-root-password has no key %s: add it, or change auth.passwordKey back" $name $.Values.auth.passwordKey) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- with $old := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec -}}
  {{- $new := (include "quoin.statefulSet" $ | fromYaml).spec -}}
  {{- if not (deepEqual $old.selector $new.selector) -}}
    {{- fail (printf "the selector of the StatefulSet %s cannot change: keep helmConventions and nameOverride as they were, or follow \"Upgrade from chart 0.6.0\" in quoin's release notes" $name) -}}
  {{- end -}}
  {{- if ne (include "quoin.comparableClaims" $old) (include "quoin.comparableClaims" $new) -}}
    {{- $installed := "no persistence" -}}
    {{- with default list $old.volumeClaimTemplates | first -}}
      {{- $installed = printf "size %s and StorageClass %q" .spec.resources.requests.storage (default "" .spec.storageClassName) -}}
    {{- end -}}
    {{- fail (printf "persistence cannot change in an upgrade, because volumeClaimTemplates are immutable: %s has %s. Keep those values, or follow \"Expand the PVCs\" in the chart's manual" $name $installed) -}}
  {{- end -}}
  {{- $flags := list -}}
  {{- range $old.template.spec.containers }}{{ $flags = concat $flags (default list .args) }}{{ end -}}
  {{- $oldFlag := join "\n" $flags | regexFind "--peer-cert-allowed-cn=.*" -}}
  {{- if and $oldFlag (ne $tls.source "secrets") (ne $oldFlag (print "--peer-cert-allowed-cn=" $tls.memberCommonName)) -}}
    {{- fail "tls.memberCommonName cannot change after installation, because the running members would reject the new certificate" -}}
  {{- end -}}
{{- end -}}
