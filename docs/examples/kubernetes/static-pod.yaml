# quoin in the place of etcd on a control plane of one machine, as /etc/kubernetes/manifests/etcd.yaml.
# docs/kubernetes.md explains it.
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
  labels: {component: etcd, tier: control-plane}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: Localhost
      localhostProfile: quoin.json
  containers:
    - name: etcd
      image: registry.example/quoin:0.2.0
      command:
        - etcd
        - --name=node
        - --data-dir=/var/lib/etcd
        - --listen-client-urls=http://127.0.0.1:2379
        - --advertise-client-urls=http://127.0.0.1:2379
        - --listen-peer-urls=http://127.0.0.1:2380
        - --initial-advertise-peer-urls=http://127.0.0.1:2380
        - --initial-cluster=node=http://127.0.0.1:2380
        - --listen-metrics-urls=http://127.0.0.1:2381
        - --feature-gates=InitialCorruptCheck=true
        - --snapshot-count=10000
        - --watch-progress-notify-interval=5s
      startupProbe:
        httpGet: {host: 127.0.0.1, path: /readyz, port: 2381, scheme: HTTP}
        periodSeconds: 10
        failureThreshold: 24
        timeoutSeconds: 15
      readinessProbe:
        httpGet: {host: 127.0.0.1, path: /readyz, port: 2381, scheme: HTTP}
        periodSeconds: 1
        timeoutSeconds: 15
      livenessProbe:
        httpGet: {host: 127.0.0.1, path: /livez, port: 2381, scheme: HTTP}
        failureThreshold: 8
        timeoutSeconds: 15
      resources:
        requests: {cpu: 100m, memory: 100Mi}
      volumeMounts:
        - {name: data, mountPath: /var/lib/etcd}
  volumes:
    - name: data
      hostPath: {path: /var/lib/etcd, type: DirectoryOrCreate}
