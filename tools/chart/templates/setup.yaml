{{- define "quoin.setupPod" -}}
metadata:
  {{- include "quoin.podMetadata" (list . "setup") | nindent 2 }}
spec:
  {{- include "quoin.podSpec" . | nindent 2 }}
  restartPolicy: OnFailure
  containers:
    - name: members
      {{- include "quoin.container" . | nindent 6 }}
      command: [quoinctl, member, want, {{ include "quoin.members" . | quote }}, --keep-others, --wait, 10m]
      env:
        {{- include "quoin.rootEnv" (list . (include "quoin.serviceUrl" .)) | nindent 8 }}
      resources: {{ toJson .Values.jobResources }}
      volumeMounts:
        {{- include "quoin.rootMount" . | nindent 8 }}
    {{- if .Values.auth.enabled }}
    {{- include "quoin.authContainer" (list . "10m") | nindent 4 }}
    {{- end }}
  volumes:
    {{- include "quoin.rootVolume" . | nindent 4 }}
    {{- if .Values.auth.enabled }}
    {{- include "quoin.passwordVolume" . | nindent 4 }}
    {{- end }}
{{- end -}}

{{- $pod := include "quoin.setupPod" . -}}
{{- /* A job runs once for each name. Under `helm template`, the revision is always 1. */ -}}
{{- $run := list $pod .Release.Revision .Values.forceNewClusterOn | toJson | sha256sum | trunc 8 -}}
# Lets the listed members join, and enables authentication. It is no hook, so that an upgrade needs no leader.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quoin.metadata" (list . (print "-setup-" $run)) | nindent 2 }}
    app.kubernetes.io/component: setup
spec:
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
