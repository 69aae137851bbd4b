{{/* The start of every name. The limit leaves room for the names of jobs and pods. */}}
{{- define "quoin.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-quoin") (contains "quoin" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/* Selects the pods of a component. The argument is (list $ COMPONENT). */}}
{{- define "quoin.selector" -}}
app.kubernetes.io/name: quoin
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "quoin.labels" -}}
app.kubernetes.io/name: quoin
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The name, the namespace and the labels of an object. The argument is (list $ SUFFIX). */}}
{{- define "quoin.metadata" -}}
name: {{ include "quoin.name" (first .) }}{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "quoin.labels" (first .) | nindent 2 }}
{{- end }}

{{- define "quoin.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{/* The domain of the members' hosts. Without the cluster's domain, it resolves on every cluster. */}}
{{- define "quoin.peerDomain" -}}
{{ include "quoin.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* A member's URL without its port. The argument is (list $ POD). */}}
{{- define "quoin.memberUrl" -}}
{{ include "quoin.scheme" (first .) }}://{{ last . }}.{{ include "quoin.peerDomain" (first .) }}
{{- end }}

{{- define "quoin.serviceUrl" -}}
{{ include "quoin.scheme" . }}://{{ include "quoin.name" . }}.{{ .Release.Namespace }}.svc:2379
{{- end }}

{{/* The names of the members, separated by commas. */}}
{{- define "quoin.pods" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{ if $ordinal }},{{ end }}{{ include "quoin.name" $ }}-{{ $ordinal }}
{{- end -}}
{{- end }}

{{/* The list of members, as NAME=URL,... */}}
{{- define "quoin.members" -}}
{{- range $ordinal, $pod := include "quoin.pods" . | splitList "," -}}
{{ if $ordinal }},{{ end }}{{ $pod }}={{ include "quoin.memberUrl" (list $ $pod) }}:2380
{{- end -}}
{{- end }}

{{/* The members' URLs for clients, separated by commas. */}}
{{- define "quoin.endpoints" -}}
{{- range $ordinal, $pod := include "quoin.pods" . | splitList "," -}}
{{ if $ordinal }},{{ end }}{{ include "quoin.memberUrl" (list $ $pod) }}:2379
{{- end -}}
{{- end }}

{{/* The hosts in the members' certificate, as JSON. They do not depend on the number of members. */}}
{{- define "quoin.hosts" -}}
{{- $name := include "quoin.name" . -}}
{{- $service := print $name "." .Release.Namespace -}}
{{- $peers := print "*." (include "quoin.peerDomain" .) -}}
{{- $domain := .Values.clusterDomain -}}
{{- $hosts := list $peers (print $peers "." $domain) $name $service (print $service ".svc") (print $service ".svc." $domain) "localhost" -}}
{{- concat $hosts .Values.tls.extraHosts | toJson -}}
{{- end }}

{{/* The common name of each certificate by the suffix of its secret, as JSON. */}}
{{- define "quoin.certificates" -}}
{{- $names := dict "-member" .Values.tls.memberCommonName "-root" "root" -}}
{{- range .Values.tls.clients -}}
{{- $_ := set $names (print "-client-" .) . -}}
{{- end -}}
{{- toJson $names -}}
{{- end }}

{{- define "quoin.memberSecret" -}}
{{ .Values.tls.memberSecret | default (print (include "quoin.name" .) "-member") }}
{{- end }}

{{- define "quoin.rootSecret" -}}
{{ .Values.tls.rootSecret | default (print (include "quoin.name" .) "-root") }}
{{- end }}

{{- define "quoin.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "quoin.name" .) "-root-password") }}
{{- end }}
