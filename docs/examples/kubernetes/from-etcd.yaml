# Restores a snapshot of a running etcd into the PVC of quoin's first member, before the chart is
# installed. docs/operating/helm.md has the steps. The names assume a release "etcd" of Bitnami's
# chart, and a release "quoin" in the namespace "default".
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-quoin-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: quoin-from-etcd
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 2379
        runAsGroup: 2379
        fsGroup: 2379
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: save
          image: registry.example/quoin:0.11.0
          # If etcd uses TLS, mount its certificates, and add --cacert, --cert and --key.
          command: [quoinctl, snapshot, save, /tmp/etcd.db, --endpoints, "http://etcd:2379", --user, root]
          env:
            - name: QUOINCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: etcd, key: etcd-root-password}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: restore
          image: registry.example/quoin:0.11.0
          command: [quoinctl, snapshot, restore, /tmp/etcd.db]
          args:
            # The applications have stopped writing, so their revisions stay valid.
            - --keep-history
            - --data-dir=/var/lib/quoin/data
            - --name=quoin-0
            - --initial-advertise-peer-urls=https://quoin-0.quoin-peers.default.svc:2380
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: data, mountPath: /var/lib/quoin}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: data
          persistentVolumeClaim: {claimName: data-quoin-0}
