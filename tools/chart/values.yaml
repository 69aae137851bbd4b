# docs/operating/helm.md explains how to use these values.

image:
  # Required, such as registry.example/quoin.
  repository: ""
  # If empty, the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of secrets.
  pullSecrets: []

# The number of members. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3

# Kubernetes does not allow a change of these after the installation.
persistence:
  # With false, a member keeps its data in an emptyDir, and loses it with its pod. That needs three replicas.
  enabled: true
  size: 20Gi
  # If empty, the default class. Its volumes should be local disks or block devices.
  storageClass: ""

tls:
  # For members and clients. It cannot change after the installation.
  enabled: true
  # Who issues the certificates: chart, cert-manager or secrets.
  source: chart
  # The users who get a certificate, each in the secret NAME-client-USER.
  clients: [app]
  # Further host names under which clients reach the members.
  extraHosts: []
  # How long the certificates are valid.
  days: 3650
  # For cert-manager: an issuer that fills ca.crt, such as {kind: ClusterIssuer, name: internal}. If it
  # is empty, cert-manager creates an authority for this release.
  issuerRef: {}
  # For secrets: the names of two secrets with tls.crt, tls.key and ca.crt.
  memberSecret: ""
  rootSecret: ""
  # Only a certificate with this common name can act as a member.
  memberCommonName: quoin-member

auth:
  # Creates the user root, and enables authentication. A later false does not disable it.
  enabled: true
  # The secret with root's password. If empty, the chart creates NAME-root-password.
  existingSecret: ""
  passwordKey: password
  # When a job sets root's password to that of the secret again.
  schedule: "*/5 * * * *"

# How much history the store keeps: a duration, or with the mode revision a number. "0" keeps all.
compaction:
  mode: periodic
  retention: 1h

archive:
  # s3://BUCKET/FOLDER starts the archiver. Give each cluster a folder of its own.
  url: ""
  # How far back a restore can go. If empty, nothing is deleted.
  keep: 7d
  # Whether the members restore the archive when all of them have lost their data. Otherwise they wait.
  restore: false
  # A secret whose keys are variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # Further variables, such as {AWS_REGION: eu-west-1}.
  env: {}
  resources:
    requests: {cpu: 50m, memory: 256Mi}

# After a lost majority: the pod that removes all other members and goes on. Writes may be lost.
# As POD@HISTORY, with the id that `quoinctl recover` prints, it acts only on that history, and so only once.
forceNewClusterOn: ""

# The path of quoin's seccomp profile below /var/lib/kubelet/seccomp, such as quoin.json. It allows
# io_uring. If empty, the members run under the runtime's default profile.
ioUringProfile: ""

# Whether the members run on different nodes, and evenly over the zones: preferred or required.
spread:
  nodes: preferred
  zones: preferred

# Lets a drain evict only one member at a time.
disruptionBudget: true

networkPolicy:
  # Admits only members to the port for peers.
  enabled: true
  # Who else may reach the port for clients, as in the `from` of a policy. If empty, everybody.
  clients: []

monitoring:
  # Creates a PodMonitor for the Prometheus operator, and the next two.
  enabled: false
  # A PrometheusRule with quoin's alerts. They cover all releases, so one release needs them.
  rules: true
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  dashboard: true
  # The labels by which your Prometheus selects monitors and rules.
  labels: {}

# Further flags of the server, such as --quota-backend-bytes=8589934592.
extraArgs: []

# Of each member. The server adapts to the limits.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}

# Of the jobs, which run quoinctl.
jobResources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 256Mi}

# Of the members and the archiver, such as the role with which they reach the bucket.
serviceAccountAnnotations: {}

# The remaining values apply to all pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Where the platform chooses the ids, as OpenShift does, set all three to null.
podSecurityContext:
  runAsUser: 2379
  runAsGroup: 2379
  fsGroup: 2379

# NAME, with which the names of all objects begin. If empty, it is the release's name, followed by
# "-quoin" unless it contains "quoin".
fullnameOverride: ""
# Only for the host names in the certificates.
clusterDomain: cluster.local
