# quoin in the place of etcd on a control plane of one machine, as /etc/kubernetes/manifests/etcd.yaml.
# docs/operating/kubernetes.md explains it. Replace "node" and 10.0.0.1 by the machine's name and address.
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
      image: registry.example/quoin:0.5.0
      command:
        - etcd
        - --name=node
        - --data-dir=/var/lib/etcd
        - --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379
        - --advertise-client-urls=https://10.0.0.1:2379
        - --cert-file=/etc/kubernetes/pki/etcd/server.crt
        - --key-file=/etc/kubernetes/pki/etcd/server.key
        - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --client-cert-auth=true
        - --listen-peer-urls=https://10.0.0.1:2380
        - --initial-advertise-peer-urls=https://10.0.0.1:2380
        - --initial-cluster=node=https://10.0.0.1:2380
        - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
        - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
        - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --peer-client-cert-auth=true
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
        - {name: certificates, mountPath: /etc/kubernetes/pki/etcd, readOnly: true}
  volumes:
    - name: data
      hostPath: {path: /var/lib/etcd, type: DirectoryOrCreate}
    - name: certificates
      hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}
