{{/* Not empty if the kubelet can give the server exclusive CPUs. The argument is the spec of the members' pods. */}}
{{- define "quoin.hasWholeGuaranteedCpus" -}}
{{- $isGuaranteed := true -}}
{{- range $container := concat .containers (default list .initContainers) -}}
  {{- $resources := include "quoin.withoutNulls" $container.resources | fromJson -}}
  {{- range list "cpu" "memory" -}}
    {{- $limit := dig "limits" . 0 $resources -}}
    {{- /* In Kubernetes, a request defaults to its limit. */ -}}
    {{- $request := include "quoin.quantity" (dig "requests" . $limit $resources) | float64 -}}
    {{- if or (eq $request 0.0) (ne $request (include "quoin.quantity" $limit | float64)) -}}
      {{- $isGuaranteed = false -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if $isGuaranteed -}}
  {{- $cpus := include "quoin.quantity" (first .containers).resources.limits.cpu | float64 -}}
  {{- if eq $cpus (floor $cpus) }}true{{ end -}}
{{- end -}}
{{- end }}

{{/*
Adds ETCD_PIN_THREADS to the server's container.
The argument is (list POD_SPEC PIN_THREADS), after statefulSetPatch, which can change variables and resources.
*/}}
{{- define "quoin.setPinning" -}}
{{- $server := first (first .).containers -}}
{{- $env := default list $server.env -}}
{{- $given := list -}}
{{- range $server.args }}{{ $given = append $given (splitList "=" . | first) }}{{ end -}}
{{- range $env }}{{ $given = append $given .name }}{{ end -}}
{{- $isSet := or (has "--pin-threads" $given) (has "ETCD_PIN_THREADS" $given) -}}
{{- $namesCores := or (has "--cores" $given) (has "ETCD_CORES" $given) -}}
{{- $value := "" -}}
{{- if kindIs "bool" (last .) -}}
  {{- if $isSet -}}
    {{- fail "pinThreads conflicts with --pin-threads or ETCD_PIN_THREADS: remove yours from extraArgs or extraEnv" -}}
  {{- end -}}
  {{- $value = toString (last .) -}}
{{- else if not (or $isSet $namesCores (include "quoin.hasWholeGuaranteedCpus" (first .))) -}}
  {{- $value = "false" -}}
{{- end -}}
{{- with $value -}}
  {{- $_ := set $server "env" (append $env (dict "name" "ETCD_PIN_THREADS" "value" .)) -}}
{{- end -}}
{{- end }}
