# docs/pair/kubernetes.md explains how to install, secure and scale a cluster.

# False: the chart creates nothing. For the `condition` of a dependency.
enabled: true

# The objects are named RELEASE-lamppost. These replace "lamppost", or the whole name of at most 29 characters.
# Another name is another cluster, with new volumes.
nameOverride: ""
fullnameOverride: ""

image:
  repository: lamppost
  tag: ""          # Empty: the chart's appVersion.
  pullSecrets: []  # The names of Secrets for a private registry.

# pair: one or two nodes, whose primary serves all clients. cluster: any number of nodes, without a leader or a Redis
# port. The data keeps its shape, so an upgrade cannot change this. See docs/reference/failover.md.
shape: pair

# The number of nodes. Each node stores all data. More than two need shape=cluster.
replicas: 2

# The volume of each node. Kubernetes does not allow changes after the installation.
storage:
  size: 10Gi
  className: ""  # Empty: the default class.

# A node sizes its caches by the memory limit, which should be at least 256Mi.
resources:
  requests: {cpu: 100m, memory: 512Mi}
  limits: {memory: 512Mi}

redis:
  # Whether a pair also serves Redis clients.
  enabled: true

# Only for a pair.
failover:
  # After this time without a heartbeat, a node counts as lost: from 1s to 30s. Raise it on a noisy network.
  # Then also set LAMPPOST_KV_DRAIN_TIMEOUT in env to at least this time plus 3 s, and keep wait at least as long.
  timeout: 2s
  # How long a restarted node waits for the others before it serves alone, or "forever". They find its new address only
  # when their DNS caches expire, which usually takes up to 30 seconds. With a witness, the witness decides instead.
  wait: 60s

# With a witness, only one of two nodes serves during a cut, so locks, ids and queues stay exact.
witness:
  # Starts a witness, which needs a third host.
  enabled: false
  # Uses a witness that runs elsewhere instead: http://HOST:PORT, or https://HOST:PORT with tlsSecret.
  url: ""
  # The size of its volume, which has the class storage.className.
  storageSize: 1Gi
  resources:
    requests: {cpu: 10m, memory: 256Mi}
    limits: {memory: 256Mi}

# Settings of the nodes; `lamppost-kv --help` lists the variables.
env:
  LAMPPOST_KV_CLOCK: hybrid

# Turns on TLS. The name of a Secret with the keys secret and access, and also witness and functions if those pods run.
# Empty: every client that can reach a pod has full access.
tlsSecret: ""
# Further names for the certificates, such as that of a load balancer. They already have the names of the Services.
tlsHosts: []

# Creates a PodMonitor, which needs the Prometheus Operator.
podMonitor: false

# A pod waits rather than share a host while another host has none. Turn this off if local volumes already share a host.
# The witness never shares a host with a node while this is on.
spreadStrictly: true

# Any ids work. Set the three ids to null if the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsUser: 800
  runAsGroup: 800
  fsGroup: 800
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}

# Apply to all pods.
podLabels: {}
podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "9100"
priorityClassName: ""

# Restrict the hosts of all pods.
nodeSelector: {}
tolerations: []

functions:
  # The number of function servers.
  replicas: 0
  # The etcd that stores the requests of all servers, as etcd://HOST:PORT,HOST:PORT[/FLEET].
  requestStore: ""
  # The name of a ConfigMap with manifests and programs. Empty: only the built-in functions.
  configMap: ""
  # An image that adds interpreters or programs to Lamppost's image, as NAME:TAG. Empty: the image of the nodes.
  image: ""
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
  # Settings of the servers; `lamppost-rpc --help` lists the variables.
  env: {}
