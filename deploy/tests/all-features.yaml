# Values that take the branches of the templates that the defaults do not.
image: {tag: 20260101, pullSecrets: [registry]}
admissionPolicy: true
log: {filter: "ringfleet_node=debug,info", format: json}
coordinator:
  replicas: 5
  leaseMs: 600000
  antiAffinity: required
  persistence: {storageClass: fast}
  priorityClassName: high
node:
  image: example.com/actors:2
  gpus: 2
  fabric: nvshmem
  runtimeClassName: nvidia
  persistence: {enabled: false}
  resources: {limits: {memory: 64Gi}}
  nodeSelector: {pool: gpu}
  podAnnotations: {note: "a: b # c"}
  extraArgs: [--arena-mib=4096]
  extraEnv: [{name: TZ, value: UTC}]
store: {url: "s3://backups/prod", region: eu-west-1, endpoint: "http://minio:9000", secret: s3-keys}
gateway:
  enabled: true
  tlsSecret: api-tls
  tokensSecret: api-tokens
  oidcConfigMap: api-oidc
  clientCertificates: true
  allowedOrigins: ["https://app.example.com"]
  grpc: {enabled: true, maxFlightMiB: 16}
  extraArgs: [--max-requests=64]
tracing: {oneIn: 1000000, otlpEndpoint: "http://collector:4318", headersSecret: collector, fields: true}
actorTypes:
  card: {configMap: card-v7, extraArgs: [--allow-drop]}
  till: {configMap: till}
connectors:
  payments:
    secrets: [kafka]
    extraEnv: [{name: KAFKA_USER, value: ringfleet}]
    podAnnotations: {team: risk}
    spec:
      source:
        set: accounts
        message: Posted
        kafka:
          brokers: ["kafka:9093"]
          topic: payments
          protocol: tls
          sasl: {mechanism: PLAIN, username: {env: KAFKA_USER}, password: {file: /etc/ringfleet/secrets/kafka/password}}
  orders:
    spec:
      source:
        set: order
        kafka: {brokers: ["kafka:9093"], topic: orders, protocol: tls}
        routes:
          - {when: {field: op, is: [null, 1]}, drop: true}
          - {message: Put, within: after}
  pager:
    spec: {sink: {topic: alerts, delivery: at_least_once, envelope: false, to: {webhook: {url: "https://pager"}}}}
  archive:
    resources: {limits: {memory: 1Gi}}
    spec: {sink: {topic: alerts, to: {parquet: {rows_max: 2000000}}}}
tls: {provider: cert-manager, issuerRef: {name: private-ca}}
networkPolicy: {clients: [], monitoring: []}
monitoring:
  podMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true}
  dashboards: {enabled: true}
