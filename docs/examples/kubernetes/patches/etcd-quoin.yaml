# A patch for the manifest that kubeadm writes for etcd. docs/operating/kubernetes.md explains its use.
spec:
  securityContext:
    # The default profile forbids io_uring from containerd 2 on.
    seccompProfile:
      type: Localhost
      localhostProfile: quoin.json
  containers:
    - name: etcd
      securityContext:
        capabilities:
          # io_uring locks memory for each worker, and a pod cannot raise the limit on that.
          add: [IPC_LOCK]
      startupProbe:
        # kubeadm's /readyz fails while a member fetches a snapshot.
        httpGet:
          path: /livez
        # A day instead of four minutes: no probe succeeds while quoin converts etcd's data.
        periodSeconds: 10
        failureThreshold: 8640
