image:
  # Required. Build the image with deploy/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The name in certificates and coordinator data; it cannot change. Default: the release name.
clusterName: ""
clusterDomain: cluster.local

# Fields of every pod's securityContext. They replace those of the default, which runs as user, group and fsGroup 65532.
securityContext: {}

log:
  # For example "ringfleet_node=debug,info". Default: that of the binary.
  filter: ""
  # text or json.
  format: text

# An upgrade is refused if it would stop a coordinator or node while another is not ready.
# The refusal names a revision of the release. Put that number here to let this one upgrade through.
allowUnreadyInRevision: 0
# Makes Kubernetes refuse such a change from `helm rollback`, `kubectl rollout restart` and Argo CD too.
# Turn it on if you may create a ValidatingAdmissionPolicy, which takes the rights of a cluster's administrator.
admissionPolicy: false

coordinator:
  # 1, 3, 5 or 7. A later change needs allowResize and the steps in docs/operate/kubernetes.md.
  replicas: 3
  allowResize: false
  # Actors pause once the coordinators have had no quorum for this long, and a crashed node is replaced after this long.
  # It cannot change after the install.
  leaseMs: 10000
  # A restarted pod has a new address. Keep this above the TTL of the cluster's DNS, so that every node can
  # find that pod before a rollout or an eviction stops the next one.
  readyDelaySeconds: 35
  # These cannot change after the install.
  persistence:
    size: 2Gi
    storageClass: ""
  # "required" never puts two on one host; "preferred" also runs on fewer hosts.
  antiAffinity: preferred
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  extraArgs: []
  extraEnv: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

node:
  # Actors survive an update only if the other nodes have room for them, so use at least 2.
  replicas: 3
  # Full image reference for nodes and the ctl pod, to deploy actor code without restarting coordinators.
  image: ""
  # GPUs per pod; they need the CUDA image. With 0, actors run on cpuWorkers threads.
  gpus: 0
  # How the GPUs of a pod share memory: vmm, nvshmem or none.
  fabric: vmm
  # The switches of docs/reference/gpu-switches.md, such as {safeMode: "on", stealing: block}. One left out has its default.
  gpuSwitches: {}
  cpuWorkers: 2
  runtimeClassName: ""
  # Time for a terminating pod to move its actors to other nodes, or to take their final checkpoints.
  drainSeconds: 120
  # The least time between two journal writes: fewer requests to the store, later acknowledgements.
  journalIntervalMs: 0
  # shadow: checkpoints copy inside the device, which runs on. drain: they copy to host memory while it is paused.
  checkpointMethod: shadow
  # With 0, actors on CPU workers get half of the pod's memory limit, and a durable actor counts twice. So 1Gi holds 256 MiB of those.
  # Any other number is a fixed limit for hashed shards, which leaves no room for checkpoints by itself. See docs/operate/overload.md.
  actorMemoryMiB: 0
  # Refuses further actors of a shard; with 0 only memory does.
  actorsPerShard: 0
  # Memory for the texts of keys. With 0, a quarter of the memory limit.
  keyMemoryMiB: 0
  # "device" sums the per-worker series; "worker" exports them all.
  metricsDetail: device
  # Holds compiled GPU code and the list of suspect devices. These cannot change after the install.
  persistence:
    enabled: true
    size: 2Gi
    storageClass: ""
  antiAffinity: preferred
  # Message queues may use up to a quarter of the memory limit. A CPU limit would throttle the polling threads.
  resources:
    requests: {cpu: 200m, memory: 1Gi}
  # Makes the memory request the limit too, unless resources has one: true, false or auto.
  # auto does so in a new install, and an upgrade keeps that choice. With GPUs, true means auto.
  limitMemory: auto
  # That limit is at least this much for each GPU of a pod. A recovery holds a GPU's durable actors in host memory.
  memoryPerGpuGiB: 128
  # For nodes and the ctl pod, to reach the bucket without static keys. Default: that of the namespace.
  serviceAccount:
    create: false
    # Default with create: ringfleet-node.
    name: ""
    annotations: {}
  extraArgs: []
  extraEnv: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# Where durable sets keep checkpoints and journals. Without url or claim, only volatile sets are accepted.
store:
  # s3://BUCKET/PREFIX
  url: ""
  region: ""
  # For a service other than AWS, such as http://minio:9000.
  endpoint: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it empty if node.serviceAccount gives access.
  secret: ""
  # Instead of url: a ReadWriteMany PersistentVolumeClaim, mounted at /store.
  claim: ""
  # An upgrade is refused if it would change url, endpoint or claim, because the durable sets would stop. The refusal names a
  # revision of the release. Once you have moved the sets, put that number here to let this one upgrade through.
  changeInRevision: 0
  # A Secret whose key `keys` is a file of `ringfleet store add-key`. With it, a new store is encrypted.
  keysSecret: ""
  # For nodes and the ctl pod. A private CA is trusted once its certificate is mounted in /etc/ssl/certs.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Namespaces that are tenants of their name. Each must exist, and the tenant be created with `ringfleet tenant apply`.
# The release's namespace is the tenant `default`.
tenants: []

# Uploaded actor types, which each install and upgrade makes current. A ConfigMap has the package under the key package.rfpk:
#   card: {configMap: card-v7, extraArgs: [--for-tenant=shop]}
actorTypes: {}

# Reconciles the ActorSet resources of the release's namespace and of `tenants`.
controller:
  enabled: true

# An idle pod with administrator credentials: kubectl exec deploy/ringfleet-ctl -- ringfleet status
ctl:
  enabled: true

# The HTTP gateway: Service ringfleet-gateway, HTTPS on port 7480. Its pods serve probes and metrics on port 7401.
gateway:
  enabled: false
  replicas: 2
  # Required. A Secret of type kubernetes.io/tls for the name that callers use.
  tlsSecret: ""
  # Callers need a bearer token from the key tokens.yaml of this Secret, an OIDC token or a client certificate. Set at least one.
  tokensSecret: ""
  # A ConfigMap with the key oidc.yaml, and the key set that it names.
  oidcConfigMap: ""
  clientCertificates: false
  # Web origins whose pages may call the gateway.
  allowedOrigins: []
  # How long an unused connection stays open, up to 3600. Keep it above the idle timeout of your load balancer.
  idleTimeoutSeconds: 620
  # gRPC and Arrow Flight on port 7481, with the same certificate and credentials. A custom image needs the feature `grpc`.
  grpc:
    enabled: false
    # The largest record batch of a Flight upload, up to 1024.
    maxFlightMiB: 64
  # ClusterIP, NodePort or LoadBalancer.
  serviceType: ClusterIP
  # NetworkPolicy peers that may reach it. Add your ingress controller, or an ipBlock for a load balancer.
  callers:
    - podSelector: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  extraArgs: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# Connectors by name, one pod each; see docs/develop/connectors.md. An entry has:
#   manifest: the text of a Connector manifest, as from --set-file connectors.NAME.manifest=FILE. It is passed on unchanged.
#   spec: instead of manifest, that manifest's `spec` as values. Quote what a route compares with, and each default.
#   secrets: names of Secrets, each mounted at /etc/ringfleet/secrets/NAME.
#   resources (default: requests of 100m and 256Mi), extraArgs, extraEnv, podAnnotations, nodeSelector, tolerations, priorityClassName.
connectors: {}

# See docs/operate/tracing.md.
tracing:
  # Gateways and connectors trace one in so many messages. 0: only requests with a sampled traceparent.
  oneIn: 0
  # Runs a pod that exports all spans to this OTLP/HTTP collector, such as http://collector:4318.
  otlpEndpoint: ""
  # A Secret whose key `headers` has NAME=VALUE pairs for the collector, separated by commas.
  headersSecret: ""
  # Whether spans include the contents of messages.
  fields: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Scheduling of the controller, issuer, ctl, cleanup and trace exporter pods.
auxiliary:
  resources:
    requests: {cpu: 50m, memory: 32Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

tls:
  # "chart" runs an issuer pod. "cert-manager" needs cert-manager and its csi-driver.
  provider: chart
  # Lifetime of certificates, at least 30. They are renewed after two thirds of it.
  days: 90
  # chart: a Secret with ca.crt and ca.key from `ringfleet ca create`. Default: a generated CA.
  caSecret: ""
  # chart: further CA certificates to trust (PEM), while a CA is replaced.
  trustedCa: ""
  # chart: an upgrade is refused if the generated CA was deleted. Put the revision that the refusal names here to create a new CA.
  newCaInRevision: 0
  # cert-manager: an issuer that signs URI names and supplies ca.crt, such as a CA or Vault issuer.
  issuerRef:
    name: ""
    kind: Issuer
    group: cert-manager.io

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may reach UDP 7400, besides the release's own pods.
  clients:
    - podSelector: {}
  # Peers that may read metrics on TCP 7401, which has no authentication.
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

monitoring:
  # These two need the Prometheus Operator. Set the labels that your Prometheus selects.
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
