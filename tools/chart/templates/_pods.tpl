{{/* The security context of all pods, as JSON. It meets the restricted Pod Security Standard. */}}
{{- define "quoin.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- include "quoin.patch" (list $context (default dict .Values.podSecurityContext)) -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- /* Other charts own the global values, which may have any shape. */ -}}
{{- $global := .Values.global -}}
{{- range list "compatibility" "openshift" "adaptSecurityContext" -}}
  {{- $global = get (ternary $global dict (kindIs "map" $global)) . -}}
{{- end -}}
{{- if kindIs "bool" .Values.openShift -}}
  {{- $isOpenShift = .Values.openShift -}}
{{- else if has $global (list "force" "disabled") -}}
  {{- $isOpenShift = eq $global "force" -}}
{{- end -}}
{{- /* OpenShift assigns the ids. One that differs from the default is the user's choice, and stays. */ -}}
{{- range list "runAsUser" "runAsGroup" "fsGroup" -}}
  {{- if and $isOpenShift (eq (get $context . | int) 2379) -}}
    {{- $_ := unset $context . -}}
  {{- end -}}
{{- end -}}
{{- if and $context.runAsNonRoot (eq (toString $context.runAsUser) "0") -}}
  {{- fail "podSecurityContext.runAsUser=0 needs podSecurityContext.runAsNonRoot=false" -}}
{{- end -}}
{{- toJson $context -}}
{{- end }}

{{/* The fields that all pod specs share. */}}
{{- define "quoin.podSpec" -}}
automountServiceAccountToken: false
{{- /* A Service named etcd would otherwise add variables that look like flags. */}}
enableServiceLinks: false
securityContext: {{ include "quoin.podSecurityContext" . }}
{{- $pullSecrets := list }}
{{- range compact (list (.Values.global).imagePullSecrets .Values.image.pullSecrets) }}
{{- /* Other charts define the global value: as one Secret or a list, and each as a name or as {name: NAME}. */}}
{{- range ternary . (list .) (kindIs "slice" .) }}
{{- $secret := ternary . (dict "name" .) (kindIs "map" .) }}
{{- with $secret.name }}
{{- $pullSecrets = append $pullSecrets (dict "name" (tpl . $)) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $pullSecrets }}
imagePullSecrets: {{ uniq . | toJson }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with (.Values.affinity).nodeAffinity }}
affinity: {nodeAffinity: {{ toJson . }}}
{{- end }}
{{- /* A user-provided ServiceAccount may hold the pull secrets, so the Jobs use it, too. */}}
{{- if not (include "quoin.createsServiceAccount" .) }}
serviceAccountName: {{ include "quoin.serviceAccount" . | quote }}
{{- end }}
{{- end }}

{{- define "quoin.image" -}}
{{- $repository := .Values.image.repository -}}
{{- if and .Values.helmConventions (.Values.global).imageRegistry -}}
  {{- /* As in Docker, the first part is a registry if it looks like a host. */ -}}
  {{- $path := regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "" -}}
  {{- $repository = print (trimSuffix "/" .Values.global.imageRegistry) "/" $path -}}
{{- end -}}
{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* Not empty if the tag names the last release, whose quoinctl refuses a file with an owner. */}}
{{- define "quoin.hasImageWithoutOwners" -}}
{{- if regexMatch "^v?0\\.10\\.0($|[-@])" .Values.image.tag }}true{{ end -}}
{{- end }}

{{/* The fields that all containers share. The output ends inside securityContext, so that the members can extend it. */}}
{{- define "quoin.container" -}}
image: {{ include "quoin.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A Job container that acts as root, without its name and command. The argument is (list $ ENDPOINTS). The output ends inside volumeMounts. */}}
{{- define "quoin.jobContainer" -}}
{{- $ := first . -}}
{{ include "quoin.container" $ }}
env:
  {{- include "quoin.rootEnv" . | nindent 2 }}
resources: {{ include "quoin.withoutNulls" $.Values.jobResources }}
volumeMounts:
  {{- include "quoin.rootMount" $ | nindent 2 }}
{{- end }}

{{/* The variables that the members and the archiver share. They are appended to a container's env. */}}
{{- define "quoin.sharedEnv" -}}
{{- with .Values.extraEnv }}
  {{- tpl (toYaml .) $ | nindent 2 }}
{{- end }}
{{- if .Values.archive.url }}
{{- if .Values.archive.caBundle }}
  - {name: AWS_CA_BUNDLE, value: /etc/quoin/bucket/ca.crt}
{{- end }}
{{- range $name, $value := .Values.archive.env }}
  - {name: {{ quote $name }}, value: {{ quote $value }}}
{{- end }}
{{- with .Values.archive.existingSecret }}
envFrom:
  - secretRef: {name: {{ tpl . $ | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The mounts that the members and the archiver share. */}}
{{- define "quoin.sharedMounts" -}}
- {name: tmp, mountPath: /tmp}
{{ include "quoin.rootMount" . }}
{{- if .Values.archive.caBundle }}
- {name: bucket, mountPath: /etc/quoin/bucket, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ tpl (toYaml .) $ }}
{{- end }}
{{- end }}

{{/* The volumes of quoin.sharedMounts. */}}
{{- define "quoin.sharedVolumes" -}}
- {name: tmp, emptyDir: {}}
{{ include "quoin.rootVolume" . }}
{{- with .Values.archive.caBundle }}
- name: bucket
  {{- if .secret }}
  secret:
    secretName: {{ tpl .secret $ | quote }}
  {{- else }}
  configMap:
    name: {{ tpl .configMap $ | quote }}
  {{- end }}
    items: [{key: {{ .key | default "ca.crt" | quote }}, path: ca.crt}]
{{- end }}
{{- with .Values.extraVolumes }}
{{ tpl (toYaml .) $ }}
{{- end }}
{{- end }}
