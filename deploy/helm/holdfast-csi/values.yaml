# Required: the volume managers, as a list of HOST[:PORT] or a comma-separated string.
volmgrs: []
# For a secure cluster: a Secret in the release's namespace, with the key "credential".
secretName: ""
# Keeps the controller from reading the other Secrets of the release's namespace.
onlyOwnSecret: false
# Other namespaces with Secrets that StorageClasses name. The controller may read all their Secrets.
secretNamespaces: []

image:
  # Required: where you have pushed the image of deploy/Dockerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Each Holdfast cluster needs its own release, driver name and class names. Do not change these two later.
driverName: csi.holdfast
volumeNamePrefix: pvc

kubeletDir: /var/lib/kubelet
# As in HOLDFAST_LOG.
logLevel: ""
# A ResourceQuota that admits the system-*-critical priority classes to the namespace. GKE requires it.
priorityQuota: true

storageClass:
  create: true
  name: holdfast
  default: false
  reclaimPolicy: Delete
  # See docs/access/kubernetes.md. Kubernetes does not allow them to change in an existing class.
  parameters: {}
  mountOptions: [memory=256M]

snapshots:
  # Needs the VolumeSnapshot CRDs and a snapshot controller.
  enabled: false
  className: holdfast
  deletionPolicy: Delete

controller:
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  priorityClassName: system-cluster-critical
  resources:
    requests: {cpu: 10m, memory: 128Mi}

node:
  # Hand existing mounts over to a new image's binary.
  upgradeMounts: true
  # Which files get a pod's fsGroup: RootOnly (the top directory), OnRootMismatch (all, if that lacks it) or Always (all).
  # FromPod follows each pod's fsGroupChangePolicy, and lets the node plugin read pods.
  fsGroup: RootOnly
  # These three also apply to the mounter. Drain a node before you exclude it.
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  priorityClassName: system-node-critical
  resources:
    requests: {cpu: 10m, memory: 32Mi}

mounter:
  # With Helm 4, keep the installed image tag, so that "helm upgrade --wait" can end. Mounts get the new binary anyway.
  keepImage: true
  # For all mounts of a node. Set no memory limit: an OOM kill ends all of them.
  resources:
    requests: {cpu: 100m, memory: 512Mi}
  # A directory on each node for the mount option cache_dir.
  cacheDir: ""

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
  liveness: registry.k8s.io/sig-storage/livenessprobe:v2.17.0
  resources:
    requests: {cpu: 10m, memory: 32Mi}
