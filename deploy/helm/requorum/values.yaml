# The guide is docs/guides/run-in-kubernetes.md.

# Required: s3://BUCKET/PREFIX or az://CONTAINER/PREFIX. Each release needs its own prefix.
snapshots: ""
# A Secret whose keys become variables of the agent, such as AWS_REGION and AWS_ACCESS_KEY_ID.
existingSecret: ""
# 1, 3 or 5. Before you lower it, remove the members with `requorum remove`.
replicas: 3
# `automatic`, `ask` before each restore, or `off`.
mode: automatic
# What new volumes do under an unused prefix: create an `empty` cluster, `never` create one, or begin with the snapshot
# file or the cluster at s3://BUCKET/KEY.
founding: empty
# Without this, pods start while the bucket is down, but deleted claims may need `requorum attest`.
signOff: true
# A pod that ends may have to upload its database within this time.
terminationGracePeriodSeconds: 120

image:
  repository: requorum
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

agent:
  # Further settings from docs/reference/configuration.md, such as REQUORUM_PRUNE: automatic.
  env: {}
  resources:
    requests: { cpu: 50m, memory: 128Mi }

etcd:
  image:
    repository: gcr.io/etcd-development/etcd
    tag: v3.6.17
    pullPolicy: IfNotPresent
  # Further settings of etcd, such as ETCD_QUOTA_BACKEND_BYTES. The chart sets the names, URLs and directories.
  env: {}
  resources:
    requests: { cpu: 100m, memory: 256Mi }

persistence:
  # A restore keeps the old data, so allow for four times the database and 1 GiB.
  size: 10Gi
  storageClass: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. The certificate must be for servers and clients, and have the names
  # RELEASE and *.RELEASE-peers.NAMESPACE.svc.CLUSTER-DOMAIN.
  existingSecret: ""
  # The same for the traffic between members, if that has its own authority.
  peerSecret: ""
  clientCertAuth: true
  certManager:
    # Makes that Secret, as RELEASE-tls. Example: { kind: Issuer, name: etcd-ca }
    issuerRef: {}

rootPassword:
  existingSecret: ""
  key: password

serviceAccount:
  annotations: {}

clusterDomain: cluster.local
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Default: the pods prefer different nodes.
affinity: {}
topologySpreadConstraints: []
podDisruptionBudget:
  enabled: true

monitoring:
  # Adds a PodMonitor and a PrometheusRule, with these labels.
  enabled: false
  labels: {}
