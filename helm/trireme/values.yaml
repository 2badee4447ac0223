# See docs/guides/helm.md in the repository. values.schema.json rejects unknown keys and invalid values.
#
# Every component also accepts `nodeSelector`, `tolerations`, `affinity` and `podAnnotations`.

# Replaces the prefix of all object names. It cannot be changed after the installation.
fullnameOverride: ""

image:
  # Each service's image is REPOSITORY/SERVICE:TAG. The default names are those of `docker compose build`.
  repository: trireme.local
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The DNS domain of the host cluster. It cannot be changed after the installation.
clusterDomain: cluster.local

priorityClassName: ""

# Both meet the `restricted` Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# text or json.
logFormat: text

# The IPv4 ranges of the hosted cluster.
network:
  serviceCIDR: 10.96.0.0/16
  podCIDR: 10.244.0.0/16

pki:
  # A CronJob renews the certificates that expire within 30 days.
  renewalSchedule: "17 3 * * 0"
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 128Mi }

store:
  # 1, 3 or 5. It cannot be changed after the installation.
  replicas: 3
  # The data size at which writes are rejected. A member needs up to three times this much memory.
  quotaBytes: 1073741824
  persistence:
    size: 8Gi
    # Empty selects the default StorageClass.
    storageClass: ""
  extraArgs: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 4Gi }

apiserver:
  replicas: 2
  # The https:// URL in the administrator's kubeconfig; its host is added to the certificate.
  # Empty selects https://127.0.0.1:7443, for `kubectl port-forward`.
  externalURL: ""
  # Additional names and addresses for the certificate.
  extraSANs: []
  service:
    type: ClusterIP
    annotations: {}
    # With type NodePort or LoadBalancer; 0 lets the host cluster choose.
    nodePort: 0
  extraArgs: []
  # For the files that extraArgs refer to.
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 1Gi }

scheduler:
  replicas: 2
  extraArgs: []
  resources:
    requests: { cpu: 25m, memory: 64Mi }
    limits: { memory: 512Mi }

controllers:
  # The number of controller workers, which divide the namespaces among themselves. Ignored while autoscaling is enabled.
  replicas: 2
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 8
    targetCPUUtilizationPercentage: 80
    # Also adds workers while the average worker has more keys than this in its queues. 0 scales by CPU alone. Any other value
    # needs the ServiceMonitor and an adapter for the custom metrics API; see docs/guides/helm.md.
    targetBacklog: 0
  extraArgs: []
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }

cloudController:
  enabled: true
  # `none` runs no controller. `local` manages the Nodes that are listed in its --instances-dir; see docs/guides/helm.md.
  provider: none
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 256Mi }

recorder:
  enabled: true
  # Records are deleted at this age, or earlier if they exceed this size.
  retention: 168h
  retentionSize: 1Gi
  extraArgs: []
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 512Mi }

# The web console. See docs/guides/console.md.
console:
  enabled: false
  extraArgs: []
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 1Gi }

# The watch event bus. With neither this server nor an external one, API servers watch the store directly.
nats:
  enabled: true
  image: nats:2.12.1-alpine
  resources:
    requests: { cpu: 25m, memory: 32Mi }
    limits: { memory: 256Mi }
  external:
    # Comma-separated URLs, such as tls://nats.example.com:4222.
    url: ""
    # A Secret with ca.crt, tls.crt and tls.key.
    tlsSecret: ""
    # A Secret with a NATS credentials file under the key nats.creds.
    credentialsSecret: ""

# The database of the recorder and the cloud-controller.
postgres:
  enabled: true
  image: postgres:17.9-bookworm
  # Merged over the top-level podSecurityContext, to run as the image's own user.
  podSecurityContext:
    runAsUser: 999
    runAsGroup: 999
    fsGroup: 999
  persistence:
    size: 8Gi
    storageClass: ""
  resources:
    requests: { cpu: 50m, memory: 256Mi }
    limits: { memory: 1Gi }
  external:
    # Without the password, such as postgres://trireme@db.example.com/trireme?sslmode=verify-full.
    url: ""
    # A Secret with the key `password`. Its other keys are files in /trireme/database, for example for `sslrootcert`.
    secret: ""

# With neither this server nor an external collector, no spans are exported.
jaeger:
  enabled: true
  image: jaegertracing/jaeger:2.13.0
  # The fraction of traces to record.
  sampling: 1
  # Span names identify the workload. With `none`, they contain no name of an object.
  spanNames: workload
  # The address of Jaeger's UI in users' browsers, for the links of `trireme history`.
  uiURL: http://localhost:16686
  resources:
    requests: { cpu: 25m, memory: 128Mi }
    limits: { memory: 1Gi }
  external:
    # Any OTLP/gRPC collector, such as http://otel-collector.observability:4317.
    otlpEndpoint: ""

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
