{{/* The environment variables that make quoinctl present root's certificate. */}}
{{- define "quoin.certificateEnv" -}}
- {name: QUOINCTL_CACERT, value: /etc/quoin/root/ca.crt}
- {name: QUOINCTL_CERT, value: /etc/quoin/root/tls.crt}
- {name: QUOINCTL_KEY, value: /etc/quoin/root/tls.key}
{{- end }}

{{/*
The variables that make quoinctl act as root. The argument is (list $ ENDPOINTS). Unlike the password,
the certificate still works after the Secret changes, and after a restore.
*/}}
{{- define "quoin.rootEnv" -}}
{{- $ := first . -}}
- {name: QUOINCTL_ENDPOINTS, value: {{ last . | quote }}}
{{- if $.Values.tls.enabled }}
{{ include "quoin.certificateEnv" $ }}
{{- else if $.Values.auth.enabled }}
- {name: QUOINCTL_USER, value: root}
- {name: QUOINCTL_PASSWORD_FILE, value: /etc/quoin/password/root}
{{- end }}
{{- end }}

{{/* The mount of the files in quoin.rootEnv. */}}
{{- define "quoin.rootMount" -}}
{{- if .Values.tls.enabled -}}
- {name: root, mountPath: /etc/quoin/root, readOnly: true}
{{- else if .Values.auth.enabled -}}
- {name: password, mountPath: /etc/quoin/password, readOnly: true}
{{- end }}
{{- end }}

{{/* The volume of quoin.rootMount. With isHook in the context, it is optional: Argo CD runs a hook before the Secret exists. */}}
{{- define "quoin.rootVolume" -}}
{{- if .Values.tls.enabled -}}
- name: root
  secret:
    secretName: {{ include "quoin.rootSecret" . | quote }}
    defaultMode: 0440
    optional: {{ .isHook | default false }}
{{- else if .Values.auth.enabled -}}
{{ include "quoin.passwordVolume" . }}
{{- end }}
{{- end }}

{{- define "quoin.passwordVolume" -}}
- name: password
  secret:
    secretName: {{ include "quoin.passwordSecret" . | quote }}
    defaultMode: 0440
    items: [{key: {{ quote .Values.auth.passwordKey }}, path: root}]
    optional: {{ .isHook | default false }}
{{- end }}

{{/*
The file for `quoinctl auth apply`. With an owner, it is applied even if it declares nothing, which deletes the
last user. Each release and alias has a cluster of its own, so the owner is a constant: the users then stay the
chart's after a restore under another name.
*/}}
{{- define "quoin.usersFile" -}}
{{- $users := dict -}}
{{- range $name, $user := include "quoin.withoutNulls" .Values.auth.users | fromJson -}}
  {{- $login := dict "certificate" true -}}
  {{- if $user.passwordSecret -}}
    {{- $login = dict "passwordFile" (print "/etc/quoin/users/password-" $name) -}}
  {{- end -}}
  {{- $_ := set $users $name (merge $login (pick $user "read" "write" "readwrite" "roles")) -}}
{{- end -}}
{{- $roles := include "quoin.withoutNulls" .Values.auth.roles | fromJson -}}
{{- $file := dict "users" $users "roles" $roles -}}
{{- if not (include "quoin.hasImageWithoutOwners" .) -}}
{{- set $file "owner" "helm" | toPrettyJson -}}
{{- else if or $users $roles -}}
{{- toPrettyJson $file -}}
{{- end -}}
{{- end }}

{{/* The container that sets up root and the declared users, and enables authentication. The argument is (list $ WAIT). */}}
{{- define "quoin.authContainer" -}}
{{- $ := first . -}}
- name: auth
  {{- include "quoin.container" $ | nindent 2 }}
  command: [quoinctl, auth, setup, --root-password-file, /etc/quoin/password/root, --wait, {{ last . }}]
  {{- if include "quoin.usersFile" $ }}
  args: [--apply, /etc/quoin/users/users.json]
  {{- end }}
  env:
    - {name: QUOINCTL_ENDPOINTS, value: {{ include "quoin.serviceUrl" $ | quote }}}
    {{- if $.Values.tls.enabled }}
    {{- include "quoin.certificateEnv" $ | nindent 4 }}
    {{- end }}
  resources: {{ include "quoin.withoutNulls" $.Values.jobResources }}
  volumeMounts:
    - {name: password, mountPath: /etc/quoin/password, readOnly: true}
    {{- if $.Values.tls.enabled }}
    {{- include "quoin.rootMount" $ | nindent 4 }}
    {{- end }}
    {{- if include "quoin.usersFile" $ }}
    - {name: users, mountPath: /etc/quoin/users, readOnly: true}
    {{- end }}
{{- end }}

{{/* The volumes of quoin.authContainer, which include quoin.rootVolume. */}}
{{- define "quoin.authVolumes" -}}
{{ include "quoin.passwordVolume" . }}
{{- if .Values.tls.enabled }}
{{ include "quoin.rootVolume" . }}
{{- end }}
{{- if include "quoin.usersFile" . }}
- name: users
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ include "quoin.name" . }}-users}
      {{- range $name, $user := include "quoin.withoutNulls" .Values.auth.users | fromJson }}
      {{- with $user.passwordSecret }}
      {{- /* If the Secret is missing, the Job still sets up the others, and its log names this user. */}}
      - secret:
          name: {{ tpl . $ | quote }}
          items: [{key: {{ $user.passwordKey | default "password" | quote }}, path: {{ print "password-" $name | quote }}}]
          optional: true
      {{- end }}
      {{- end }}
{{- end }}
{{- end }}
