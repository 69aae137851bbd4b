{{- if .Values.auth.enabled -}}
# The secret may change without an upgrade, and a restore brings an older password back.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quoin.metadata" (list . "-auth") | nindent 2 }}
spec:
  schedule: {{ quote .Values.auth.schedule }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 0
  jobTemplate:
    spec:
      backoffLimit: 0
      # A pod that cannot start must not hold up the later ones.
      activeDeadlineSeconds: 300
      ttlSecondsAfterFinished: 3600
      template:
        metadata:
          {{- include "quoin.podMetadata" (list . "auth") | nindent 10 }}
        spec:
          {{- include "quoin.podSpec" . | nindent 10 }}
          restartPolicy: Never
          containers:
            {{- include "quoin.authContainer" (list . "4m") | nindent 12 }}
          volumes:
            {{- include "quoin.passwordVolume" . | nindent 12 }}
            {{- include "quoin.rootVolume" . | nindent 12 }}
{{- if not (or .Values.auth.existingSecret (lookup "v1" "Secret" .Release.Namespace (include "quoin.passwordSecret" .))) }}
---
# As a hook, the secret is only created: no upgrade, rollback or uninstallation touches it.
apiVersion: v1
kind: Secret
metadata:
  {{- include "quoin.metadata" (list . "-root-password") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
data:
  {{ quote .Values.auth.passwordKey }}: {{ randAlphaNum 32 | b64enc }}
{{- end }}
{{- end }}
