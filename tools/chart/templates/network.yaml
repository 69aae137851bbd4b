{{- $selector := include "quoin.selector" (list . "member") | fromYaml -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{ toJson $selector }}
  ports:
    - {name: client, port: 2379}
---
# Gives each member a host name. The leader dials a new member before that is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quoin.metadata" (list . "-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ toJson $selector }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  ingress:
    - ports: [{port: 2380}]
      from:
        - podSelector: {matchLabels: {{ toJson $selector }}}
    - ports: [{port: 2379}]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector: {matchLabels: {{ omit $selector "app.kubernetes.io/component" | toJson }}}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 2381}]
{{- end }}
