{{/* A line for each value that has no effect. Chart 0.6.0 accepts these values, so they cannot be rejected. */}}
{{- define "quoin.ignoredValues" -}}
{{- $tls := .Values.tls -}}
{{- if not .Values.helmConventions }}
{{- range list "imageRegistry" "defaultStorageClass" "storageClass" }}
{{- if get (default dict $.Values.global) . }}
- global.{{ . }} is ignored without helmConventions=true.
{{- end }}
{{- end }}
{{- if not .Values.nameOverride }}
{{- if ne .Chart.Name "quoin" }}
- The alias {{ .Chart.Name }} is ignored without helmConventions=true. If the release has another copy of this chart,
  each Service selects the members of both: follow "Upgrade from chart 0.6.0" in quoin's release notes.
{{- end }}
{{- if gt (include "quoin.longName" . | len) 40 }}
- The name is truncated to 40 characters without helmConventions=true.
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.auth.enabled (include "quoin.hasImageWithoutOwners" .) }}
- With the 0.10.0 image, a user or role that you remove from the values is not deleted.
{{- end }}
{{- with include "quoin.reservedLabels" (list . .Values.podLabels) }}
- podLabels cannot change {{ . }}, which the chart uses to select its pods.
{{- end }}
{{- if and (or $tls.extraHosts (ne (int $tls.days) 3650) (without $tls.clients "app")) (or (not $tls.enabled) (eq $tls.source "secrets")) }}
- tls.clients, tls.days and tls.extraHosts are ignored, because the chart issues no certificates.
{{- end }}
{{- if and .Values.networkPolicy.clients (not .Values.networkPolicy.enabled) }}
- networkPolicy.clients is ignored without networkPolicy.enabled.
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
- enabled=false is ignored unless a parent chart names it as the condition of its dependency.
{{- end }}
{{- end }}
