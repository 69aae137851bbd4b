# Three members of quoin for the programs of a Kubernetes cluster. docs/operating/kubernetes.md explains each step.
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
# Gives each member a name, such as quoin-0.quoin-peers, before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: quoin-peers
  labels: {app: quoin}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: quoin}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quoin
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quoin}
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
    - from:
        - podSelector:
            matchLabels: {app: quoin}
      ports:
        - port: 2379
        - port: 2380
    - ports:
        - port: 2381
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quoin
spec:
  serviceName: quoin-peers
  replicas: 3 # the members in --initial-cluster
  podManagementPolicy: Parallel # no founder is ready before all have started
  selector:
    matchLabels: {app: quoin}
  template:
    metadata:
      # A Prometheus that follows the annotations usually copies the labels, and so gets a job that
      # etcd's alerts select.
      labels: {app: quoin, job: quoin-etcd}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
    spec:
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: quoin}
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
          image: registry.example/quoin:0.6.0
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          args:
            - quoin
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/quoin/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD_NAME).quoin-peers:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD_NAME).quoin-peers:2380
            - --initial-cluster=quoin-0=http://quoin-0.quoin-peers:2380,quoin-1=http://quoin-1.quoin-peers:2380,quoin-2=http://quoin-2.quoin-peers:2380
            # Change this to "existing" when the cluster serves.
            - --initial-cluster-state=new
            - --listen-metrics-urls=http://0.0.0.0:2381
            # How much history to keep. Without a limit the store grows with every write.
            # - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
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
