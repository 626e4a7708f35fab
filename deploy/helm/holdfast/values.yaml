# See docs/start/kubernetes.md.
global:
  image:
    # Required: where you have pushed the image of deploy/Dockerfile.
    repository: ""
    # The default is the chart's appVersion. Quote a tag that looks like a number, or use --set-string.
    tag: ""
    pullPolicy: IfNotPresent
  imagePullSecrets: []

# As in HOLDFAST_LOG. The driver has csi.logLevel.
logLevel: ""
# A ResourceQuota that admits the system-*-critical priority classes to the namespace. GKE requires it.
# The driver has csi.priorityQuota.
priorityQuota: true

server:
  # Each pod adds its disks to the cluster. Drain a pod before you lower this.
  replicas: 3
  # So many of the first pods also run a volume manager and a metanode: 3 or 5. It cannot be lowered.
  quorum: 3
  # Allows several servers on one node, for evaluation. The loss of that node can then lose data.
  shareNodes: false
  # The claims of each pod. Kubernetes does not allow them to change in an existing StatefulSet.
  metadata:
    size: 10Gi
    # Empty means the default StorageClass.
    storageClass: ""
  disks:
    count: 1
    size: 100Gi
    storageClass: ""
  # For encrypted volumes: a Secret with the key "master.key".
  masterKeySecret: ""
  # Metadata may take half of the memory limit, or without a limit half of the node's memory.
  resources:
    requests: {cpu: 100m, memory: 512Mi}
  # Further options of "holdfast pod serve".
  extraArgs: []
  env: []
  podAnnotations: {}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  topologySpreadConstraints: []
  # Otherwise an application could preempt the servers, despite their disruption budget.
  priorityClassName: system-cluster-critical

s3:
  enabled: true
  replicas: 2
  # The buckets of the first key, when it is created. "*" would include the volumes of all claims.
  buckets: "s3-*"
  # The erasure code of new buckets.
  code: "2+1"
  # The gateway's memory budget.
  memory: 512M
  # A Secret of the type kubernetes.io/tls. Without one, the servers create a certificate.
  tlsSecret: ""
  # Serves plain HTTP unless tlsSecret is set, for example behind a service mesh.
  insecure: false
  service: {type: ClusterIP, port: 9000, annotations: {}}
  resources:
    requests: {cpu: 50m, memory: 512Mi}
  # Further options of "holdfast s3 serve", such as --domain and --cors-origin.
  extraArgs: []
  env: []
  podAnnotations: {}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""

console:
  enabled: true
  # A Secret with further users: the files that "holdfast console user add" writes.
  usersSecret: ""
  # A Secret of the type kubernetes.io/tls. Without one, the servers create a certificate.
  tlsSecret: ""
  # Serves plain HTTP unless tlsSecret is set, for example behind a service mesh.
  insecure: false
  service: {type: ClusterIP, port: 7480, annotations: {}}
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  # Further options of "holdfast console", such as --domain and --s3-endpoint.
  extraArgs: []
  env: []
  podAnnotations: {}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  priorityClassName: ""

metrics:
  # Serves the metrics over plain HTTP, without a credential.
  open: false
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    labels: {}

# The CSI driver. charts/holdfast-csi/values.yaml has its other settings.
csi:
  enabled: true
  storageClass:
    parameters: {code: "2+1", failureDomain: host}
  node:
    fsGroup: FromPod
  # These connect the driver to this release's servers.
  volmgrs: '{{ include "holdfast.seeds" . }}'
  secretName: "{{ .Release.Name }}-csi"
  onlyOwnSecret: true
