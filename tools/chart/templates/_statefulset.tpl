{{/* The members' StatefulSet. */}}
{{- define "quoin.statefulSet" -}}
{{- $set := include "quoin.unpatchedStatefulSet" . | fromYaml -}}
{{- with $set.Error }}{{ fail (print "the values produce an invalid StatefulSet: " .) }}{{ end -}}
{{- include "quoin.patch" (list $set (default dict .Values.statefulSetPatch)) -}}
{{- include "quoin.setPinning" (list $set.spec.template.spec .Values.pinThreads) -}}
{{- toYaml $set -}}
{{- end }}

{{/* The user's affinity, and the rule of spread.nodes, as JSON. */}}
{{- define "quoin.memberAffinity" -}}
{{- $affinity := include "quoin.withoutNulls" .Values.affinity | fromJson -}}
{{- $selector := include "quoin.selector" (list . "member") | fromJson -}}
{{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) -}}
{{- if eq .Values.spread.nodes "preferred" -}}
  {{- $rule = dict "weight" 100 "podAffinityTerm" $rule -}}
{{- end -}}
{{- $field := print .Values.spread.nodes "DuringSchedulingIgnoredDuringExecution" -}}
{{- $rules := append (dig "podAntiAffinity" $field list $affinity) $rule -}}
{{- include "quoin.patch" (list $affinity (dict "podAntiAffinity" (dict $field $rules))) -}}
{{- toJson $affinity -}}
{{- end }}

{{- define "quoin.storageClass" -}}
{{- if .Values.helmConventions -}}
{{ coalesce .Values.persistence.storageClass (.Values.global).storageClass (.Values.global).defaultStorageClass | default "" }}
{{- else -}}
{{ .Values.persistence.storageClass | default "" }}
{{- end -}}
{{- end }}

{{- define "quoin.unpatchedStatefulSet" -}}
{{- $name := include "quoin.name" . -}}
{{- $scheme := include "quoin.scheme" . -}}
{{- $url := include "quoin.memberUrl" (list . "$(POD_NAME)") -}}
{{- $selector := include "quoin.selector" (list . "member") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quoin.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No initial member becomes ready until all have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- include "quoin.podMetadata" (list . "member") | nindent 6 }}
    spec:
      {{- omit (include "quoin.podSpec" . | fromYaml) "affinity" "serviceAccountName" | toYaml | nindent 6 }}
      serviceAccountName: {{ include "quoin.serviceAccount" . | quote }}
      terminationGracePeriodSeconds: 60
      affinity: {{ include "quoin.memberAffinity" . }}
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
            {{- if eq (toString .Values.tls.requireClientCertificate) "false" }}
            - --client-cert-optional
            {{- end }}
            - --peer-cert-file=/etc/quoin/member/tls.crt
            - --peer-key-file=/etc/quoin/member/tls.key
            - --peer-trusted-ca-file=/etc/quoin/member/ca.crt
            - --peer-client-cert-auth
            - {{ print "--peer-cert-allowed-cn=" .Values.tls.memberCommonName | quote }}
            {{- end }}
            {{- with .Values.archive.url }}
            - {{ print "--bootstrap-archive=" . | quote }}
            - --bootstrap-restore={{ $.Values.archive.restore }}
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
            {{- if .Values.auth.enabled }}
            - {name: ETCD_REQUIRE_AUTH_SETUP, value: "true"}
            {{- end }}
            # For `kubectl exec`.
            {{- include "quoin.rootEnv" (list . (print $url ":2379")) | nindent 12 }}
          {{- include "quoin.sharedEnv" . | nindent 10 }}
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
          resources: {{ include "quoin.withoutNulls" .Values.resources }}
          # No mount uses subPath, because the kubelet does not update subPath mounts.
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
            - {name: members, mountPath: /etc/quoin/members, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: member, mountPath: /etc/quoin/member, readOnly: true}
            {{- end }}
            {{- include "quoin.sharedMounts" . | nindent 12 }}
      volumes:
        - name: members
          configMap: {name: {{ $name }}-members}
        {{- if .Values.tls.enabled }}
        - name: member
          secret:
            secretName: {{ include "quoin.memberSecret" . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- include "quoin.sharedVolumes" . | nindent 8 }}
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
        {{- with include "quoin.storageClass" . }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
  {{- end }}
{{- end }}
