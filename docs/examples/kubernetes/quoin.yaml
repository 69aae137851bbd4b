# One quoin for the programs of a Kubernetes cluster. docs/kubernetes.md explains each step.
#
# This example uses neither TLS nor users. The network policy therefore admits only pods with the
# label quoin-client: "true"; your network plugin must support policies.
apiVersion: v1
kind: Service
metadata:
  name: quoin
  labels: {app: quoin}
spec:
  selector: {app: quoin}
  ports:
    - {name: client, port: 2379}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quoin
spec:
  podSelector:
    matchLabels: {app: quoin}
  ingress:
    - from:
        - podSelector:
            matchLabels: {quoin-client: "true"}
      ports:
        - port: 2379
    - ports:
        - port: 2381
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quoin
spec:
  serviceName: quoin
  replicas: 1 # each replica would be a store of its own
  selector:
    matchLabels: {app: quoin}
  template:
    metadata:
      labels: {app: quoin}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
    spec:
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 2379
        runAsGroup: 2379
        fsGroup: 2379
        seccompProfile:
          type: Localhost
          localhostProfile: quoin.json
      containers:
        - name: quoin
          image: registry.example/quoin:0.2.0
          args:
            - quoin
            - --data-dir=/var/lib/quoin/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://quoin:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            # How much history to keep. Without a limit the store grows with every write.
            # - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 15
            failureThreshold: 8
          resources:
            requests: {cpu: "1", memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quoin}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
