{{/* The metadata of a pod. The argument is (list $ COMPONENT). */}}
{{- define "quoin.podMetadata" -}}
labels:
  {{- merge (include "quoin.selector" . | fromYaml) (default dict (first .).Values.podLabels) | toYaml | nindent 2 }}
{{- with (first .).Values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What the specifications of all pods share. It meets the restricted pod security standard. */}}
{{- define "quoin.podSpec" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
automountServiceAccountToken: false
{{- /* A service named etcd would otherwise add variables that look like flags. */}}
enableServiceLinks: false
securityContext:
  {{- mergeOverwrite $context (default dict .Values.podSecurityContext) | toYaml | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all containers share. It ends within securityContext, which the members continue. */}}
{{- define "quoin.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which quoinctl presents root's certificate. */}}
{{- define "quoin.certificateEnv" -}}
- {name: QUOINCTL_CACERT, value: /etc/quoin/root/ca.crt}
- {name: QUOINCTL_CERT, value: /etc/quoin/root/tls.crt}
- {name: QUOINCTL_KEY, value: /etc/quoin/root/tls.key}
{{- end }}

{{/*
The variables with which quoinctl acts as root. The argument is (list $ ENDPOINTS). Unlike the password,
the certificate still works after a change of the secret, and after a restore.
*/}}
{{- define "quoin.rootEnv" -}}
{{- $ := first . -}}
- {name: QUOINCTL_ENDPOINTS, value: {{ last . | quote }}}
{{- if $.Values.tls.enabled }}
{{ include "quoin.certificateEnv" $ }}
{{- else if $.Values.auth.enabled }}
- {name: QUOINCTL_USER, value: root}
- name: QUOINCTL_PASSWORD
  valueFrom:
    secretKeyRef:
      name: {{ include "quoin.passwordSecret" $ | quote }}
      key: {{ $.Values.auth.passwordKey | quote }}
      optional: {{ eq (toString $.isHook) "true" }}
{{- end }}
{{- end }}

{{- define "quoin.rootMount" -}}
{{- if .Values.tls.enabled -}}
- {name: root, mountPath: /etc/quoin/root, readOnly: true}
{{- end }}
{{- end }}

{{/* With isHook in the context, the secret is optional: Argo CD runs a hook before it exists. */}}
{{- define "quoin.rootVolume" -}}
{{- if .Values.tls.enabled -}}
- name: root
  secret:
    secretName: {{ include "quoin.rootSecret" . | quote }}
    defaultMode: 0440
    optional: {{ eq (toString .isHook) "true" }}
{{- end }}
{{- end }}

{{/* The container that enables authentication, and sets root's password. The argument is (list $ WAIT). */}}
{{- define "quoin.authContainer" -}}
{{- $ := first . -}}
- name: auth
  {{- include "quoin.container" $ | nindent 2 }}
  command: [quoinctl, auth, setup, --root-password-file, /etc/quoin/password/root, --wait, {{ last . }}]
  env:
    - {name: QUOINCTL_ENDPOINTS, value: {{ include "quoin.serviceUrl" $ | quote }}}
    {{- if $.Values.tls.enabled }}
    {{- include "quoin.certificateEnv" $ | nindent 4 }}
    {{- end }}
  resources: {{ toJson $.Values.jobResources }}
  volumeMounts:
    - {name: password, mountPath: /etc/quoin/password, readOnly: true}
    {{- include "quoin.rootMount" $ | nindent 4 }}
{{- end }}

{{- define "quoin.passwordVolume" -}}
- name: password
  secret:
    secretName: {{ include "quoin.passwordSecret" . | quote }}
    defaultMode: 0440
    items: [{key: {{ quote .Values.auth.passwordKey }}, path: root}]
{{- end }}

{{/* The variables for the bucket. They continue a container's env. */}}
{{- define "quoin.bucketEnv" -}}
{{- range $name, $value := .Values.archive.env }}
  - {name: {{ quote $name }}, value: {{ quote $value }}}
{{- end }}
{{- with .Values.archive.existingSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}
