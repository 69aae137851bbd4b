{{- $name := include "quoin.name" . -}}
{{- $scheme := include "quoin.scheme" . -}}
{{- $url := include "quoin.memberUrl" (list . "$(POD_NAME)") -}}
{{- $selector := include "quoin.selector" (list . "member") | fromYaml | toJson -}}
# The list is no part of the pods' template, so a change of replicas restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quoin.metadata" (list . "-members") | nindent 2 }}
data:
  members: {{ include "quoin.members" . | quote }}
  tlsSource: {{ .Values.tls.source }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No founder is ready before all have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- include "quoin.podMetadata" (list . "member") | nindent 6 }}
    spec:
      {{- include "quoin.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.nodes "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $selector }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {{ $selector }}}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector: {matchLabels: {{ $selector }}}
      containers:
        - name: quoin
          {{- include "quoin.container" . | nindent 10 }}
            {{- with .Values.ioUringProfile }}
            seccompProfile: {type: Localhost, localhostProfile: {{ quote . }}}
            {{- end }}
          command: [quoin]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/quoin/data
            - --initial-cluster-state=auto
            - --initial-cluster-file=/etc/quoin/members/members
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            - --advertise-client-urls={{ $url }}:2379
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --initial-advertise-peer-urls={{ $url }}:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --auto-compaction-mode={{ .Values.compaction.mode }}
            {{- /* toJson keeps a large number from becoming 1e+06. */}}
            - --auto-compaction-retention={{ toJson .Values.compaction.retention | trimAll "\"" }}
            {{- if .Values.tls.enabled }}
            - --cert-file=/etc/quoin/member/tls.crt
            - --key-file=/etc/quoin/member/tls.key
            - --trusted-ca-file=/etc/quoin/member/ca.crt
            - --client-cert-auth
            - --peer-cert-file=/etc/quoin/member/tls.crt
            - --peer-key-file=/etc/quoin/member/tls.key
            - --peer-trusted-ca-file=/etc/quoin/member/ca.crt
            - --peer-client-cert-auth
            - {{ print "--peer-cert-allowed-cn=" .Values.tls.memberCommonName | quote }}
            {{- end }}
            {{- with .Values.archive.url }}
            - {{ print "--founding-archive=" . | quote }}
            - --founding-restore={{ $.Values.archive.restore }}
            {{- end }}
            {{- with .Values.forceNewClusterOn }}
            - --force-new-cluster-on={{ . }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # For `kubectl exec`.
            {{- include "quoin.rootEnv" (list . (print $url ":2379")) | nindent 12 }}
          {{- if .Values.archive.url }}
          {{- include "quoin.bucketEnv" . | nindent 10 }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A member that waits or fetches a snapshot is not ready, and a restart would not help it.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3600
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 15
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          # No mount has a subPath, with which the kubelet would not update the files.
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
            - {name: tmp, mountPath: /tmp}
            - {name: members, mountPath: /etc/quoin/members, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: member, mountPath: /etc/quoin/member, readOnly: true}
            {{- include "quoin.rootMount" . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: members
          configMap: {name: {{ $name }}-members}
        {{- if .Values.tls.enabled }}
        - name: member
          secret:
            secretName: {{ include "quoin.memberSecret" . | quote }}
            defaultMode: 0440
        {{- include "quoin.rootVolume" . | nindent 8 }}
        {{- end }}
  {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
  {{- end }}
{{- if .Values.disruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
{{- end }}
