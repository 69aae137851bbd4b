{{- $name := include "quoin.name" . -}}
{{- $hook := dict "Values" .Values "Release" .Release "Chart" .Chart "isHook" true -}}
{{- /* A rollback runs the hooks as they were rendered, so only an upgrade can be known to be no shrink. */ -}}
{{- $events := "pre-upgrade,pre-rollback" -}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members")).data -}}
{{- if le (splitList "," .members | len) (int $.Values.replicas) -}}
{{- $events = "pre-rollback" -}}
{{- end -}}
{{- end -}}
# Removes members before their pods stop. If the current list has none to remove, or does not exist yet,
# the job ends at once, and needs neither a server nor a secret.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quoin.metadata" (list . "-shrink") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # It ends within Helm's five minutes, so that it does not run on after Helm has given up.
  backoffLimit: 0
  activeDeadlineSeconds: 280
  template:
    metadata:
      {{- include "quoin.podMetadata" (list . "shrink") | nindent 6 }}
    spec:
      {{- include "quoin.podSpec" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "quoin.container" . | nindent 10 }}
          command: [quoinctl, member, want, {{ include "quoin.members" . | quote }}, --previous, /etc/quoin/members/members, --wait, 4m]
          env:
            {{- include "quoin.rootEnv" (list $hook (include "quoin.endpoints" .)) | nindent 12 }}
          resources: {{ toJson .Values.jobResources }}
          volumeMounts:
            - {name: members, mountPath: /etc/quoin/members, readOnly: true}
            {{- include "quoin.rootMount" . | nindent 12 }}
      volumes:
        - name: members
          configMap: {name: {{ $name }}-members, optional: true}
        {{- include "quoin.rootVolume" $hook | nindent 8 }}
