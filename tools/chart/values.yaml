# docs/operating/helm.md explains how to use these values. The names of Secrets, ConfigMaps and the
# ServiceAccount, extraEnv, extraVolumes and extraVolumeMounts may be templates: "{{ .Release.Name }}-etcd".

# Set this to true for every new release. Names and selectors then follow the chart's alias, long names stay
# distinct, and global.imageRegistry and global.defaultStorageClass apply. With false, a release of chart 0.6.0
# keeps its names, selectors, volumes and image.
helmConventions: false

image:
  # Required, such as registry.example/quoin.
  repository: ""
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Image pull Secrets, in addition to global.imagePullSecrets.
  pullSecrets: []

# The number of members. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3

# The members' PVCs. An upgrade cannot change these values; see "Expand the PVCs" in the manual.
persistence:
  # If false, members use an emptyDir, and every new pod is a new member. The cluster then survives the loss
  # of only a minority of its pods at a time, so this requires at least three replicas.
  enabled: true
  size: 20Gi
  # Empty selects the default StorageClass, and "-" none. Use local disks or block devices.
  storageClass: ""

tls:
  # Enables TLS for peer and client traffic. Cannot be changed after installation.
  enabled: true
  # The source of the certificates: chart, cert-manager or secrets.
  source: chart
  # Requires mTLS for clients. If false, a client can connect without a certificate and log in with a password.
  requireClientCertificate: true
  # Users that get a client certificate, in addition to auth.users. Each is stored in the Secret NAME-client-USER.
  clients: [app]
  # Additional SANs: the host names or IP addresses that clients use to reach the members.
  extraHosts: []
  # The validity period of the certificates.
  days: 3650
  # For cert-manager: an issuer that populates ca.crt, such as {kind: ClusterIssuer, name: internal}. If it
  # is empty, cert-manager creates a CA for this release.
  issuerRef: {}
  # For secrets: the names of two Secrets with tls.crt, tls.key and ca.crt.
  memberSecret: ""
  rootSecret: ""
  # Only a certificate with this CN can act as a member.
  memberCommonName: quoin-member

auth:
  # Creates the root user and enables authentication (RBAC); until then, a new cluster rejects key-value
  # requests. Setting this to false later does not disable authentication.
  enabled: true
  # The Secret with the root password. If empty, the chart creates NAME-root-password.
  existingSecret: ""
  passwordKey: password
  # Users, with the prefixes that they may read, write or readwrite. A user without passwordSecret logs in
  # with its certificate. For access to all keys, set roles: [root]. A user or role that you remove is deleted.
  #   apisix: {readwrite: [/apisix]}
  #   reports: {passwordSecret: reports, passwordKey: password, roles: [reader]}
  users: {}
  # Roles that several users share, such as {reader: {read: [/]}}.
  roles: {}
  # The schedule of the CronJob that reapplies the users and their passwords from the Secrets.
  schedule: "*/5 * * * *"

# How much history to keep: a duration, or a number of revisions in revision mode. "0" keeps everything.
compaction:
  mode: periodic
  retention: 1h

archive:
  # Set to s3://BUCKET/PREFIX to enable continuous backup. Give each cluster its own prefix.
  url: ""
  # How far back a restore can go. If empty, nothing is deleted.
  keep: 7d
  # Disaster recovery: if all members lose their data, restore the archive automatically. If false, they wait.
  restore: false
  # A Secret with environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # Additional environment variables, such as {AWS_REGION: eu-west-1}.
  env: {}
  # For a bucket with a private CA: {secret: NAME} or {configMap: NAME}. Add `key` unless it is ca.crt.
  caBundle: {}
  resources:
    requests: {cpu: 50m, memory: 256Mi}

# To recover from quorum loss: the surviving pod, which removes all other members. Writes may be lost.
# In the form POD@HISTORY, as `quoinctl recover` prints it, it applies only to that history, and so only once.
forceNewClusterOn: ""

# The path of quoin's seccomp profile relative to /var/lib/kubelet/seccomp, such as quoin.json. It allows
# io_uring. If empty, the members run under the runtime's default profile.
ioUringProfile: ""

# Pod anti-affinity across nodes, and topology spread across zones: preferred or required.
spread:
  nodes: preferred
  zones: preferred

# Creates a PodDisruptionBudget, so that node drains evict only one member at a time.
disruptionBudget: true

networkPolicy:
  # Creates a NetworkPolicy that restricts the peer port to members.
  enabled: true
  # Other sources allowed on the client port, as in a NetworkPolicy's `from`. If empty, all are allowed.
  clients: []
  egress:
    # For a namespace that denies egress: lets the chart's pods reach the members and DNS.
    enabled: false
    # Additional egress rules, such as one for the archive's bucket.
    extraRules: []

# The client Service, which routes to the members that are ready. For clients outside Kubernetes, add its
# address to tls.extraHosts.
service:
  type: ClusterIP
  annotations: {}

monitoring:
  # Creates a PodMonitor for the Prometheus Operator, and enables rules and dashboard below.
  enabled: false
  # A PrometheusRule with quoin's alerts. They cover all releases, so only one release needs them.
  rules: true
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  dashboard: true
  # Labels that match your Prometheus's PodMonitor and rule selectors.
  labels: {}

# Additional server flags, such as --quota-backend-bytes=8589934592.
extraArgs: []
# For the members and the archiver, in the same format as in a pod spec.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# For everything else: a strategic merge patch for the StatefulSet. Its container is named quoin.
# Containers, environment variables, volumes, mounts and ports merge by their keys, other lists are replaced,
# and `$patch: delete` removes an item or a map.
#   {spec: {template: {spec: {containers: [{name: quoin, readinessProbe: {periodSeconds: 5}}]}}}}
statefulSetPatch: {}

# Resources for each member. The server adapts to the limits.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}

# Whether the members pin their threads to CPUs. If auto, they do only if you set --cores, or if the pod has
# the Guaranteed QoS class and a whole number of CPUs.
pinThreads: auto

# Resources for the Jobs, which run quoinctl.
jobResources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 256Mi}

# The ServiceAccount of the members and the archiver. If you provide your own, the Jobs use it, too.
serviceAccount:
  create: true
  # Defaults to NAME, or to "default" if create is false.
  name: ""
  # For example, the IAM role that gives the pods access to the bucket.
  annotations: {}
# An alias for serviceAccount.annotations.
serviceAccountAnnotations: {}

# For all objects and pods, but not for the PVCs.
commonLabels: {}
commonAnnotations: {}
# For the Jobs and their pods. They override the two below. In a service mesh, a sidecar can keep a Job from
# completing, so set {sidecar.istio.io/inject: "false"}.
jobLabels: {}
jobAnnotations: {}

# For all pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsUser: 2379
  runAsGroup: 2379
  fsGroup: 2379
# If true, the chart omits any of the ids above that is 2379, so that the platform assigns it. If auto, it
# follows global.compatibility.openshift.adaptSecurityContext, or else detects OpenShift, which
# `helm template` cannot do.
openShift: auto
# nodeAffinity applies to all pods. The rest applies to the members, in addition to spread.
affinity: {}

# Object names begin with NAME, which cannot change after installation. It is RELEASE-ALIAS, or
# without an alias RELEASE-quoin; a release whose name contains "quoin" does not get it twice.
# Replaces the alias in NAME and in the label app.kubernetes.io/name.
nameOverride: ""
# Replaces NAME.
fullnameOverride: ""
# Used only for the certificates' SANs.
clusterDomain: cluster.local
