# For `helm test`: the service and each member answer a read that needs the majority.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quoin.name" . }}-test
  namespace: {{ quote .Release.Namespace }}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- merge (dict "annotations" $hook) (include "quoin.podMetadata" (list . "test") | fromYaml) | toYaml | nindent 2 }}
spec:
  {{- include "quoin.podSpec" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: test
      {{- include "quoin.container" . | nindent 6 }}
      command: [quoinctl, endpoint, health]
      env:
        {{- include "quoin.rootEnv" (list . (print (include "quoin.serviceUrl" .) "," (include "quoin.endpoints" .))) | nindent 8 }}
      resources: {{ toJson .Values.jobResources }}
      volumeMounts:
        {{- include "quoin.rootMount" . | nindent 8 }}
  volumes:
    {{- include "quoin.rootVolume" . | nindent 4 }}
