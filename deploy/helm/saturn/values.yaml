# -- Number of storage nodes. Drain the nodes to be removed before you lower it, or the upgrade fails.
replicas: 3
# -- Confirms that the nodes removed by a lower `replicas` value have been drained.
drained: false
# -- Number of nodes that store each sample: 1, 3 or 5. After installation, change it with `saturnctl ring
# replication`.
replicationFactor: 3
# -- Number of shards. Cannot be changed after installation.
shards: 64
# -- Enables zone-aware replication, based on the zones of the Kubernetes nodes. Requires Kubernetes 1.35. Set
# it before installation.
zones: false

image:
  # -- Image repository, without the tag.
  repository: saturn
  # -- Image tag. Defaults to the chart's appVersion.
  tag: ""
  # -- Image digest, such as sha256:... Overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # -- Pull secrets for a private registry: [{name: ...}].
  pullSecrets: []

# -- Additional node settings, in the format of the configuration file: {memory: {max: 4096}}.
config: {}
# -- Web configuration for users, roles and sign-in, such as {basic_auth_users: {...}}.
webConfig: {}
# -- Ingestion listeners and Kafka topics (see docs/ingest/other-protocols.md): {otlp: ["0.0.0.0:4317"]}. The
# Service exposes their ports. The ports of `listeners` are unauthenticated.
sources: {}

secret:
  # -- Existing Secret whose key `cluster-secret` has at least 16 bytes. If empty, the chart generates one and
  # keeps it. Required for tools that only render charts, such as Argo CD.
  existing: ""

tls:
  # -- Secret with ca.crt, tls.crt and tls.key, for example from cert-manager. The certificate must include
  # the DNS names saturn-node, localhost and those of the Services. If empty, TLS is disabled.
  secret: ""
  # -- Also accepts nodes without TLS. Use it while you enable TLS on a running cluster.
  optional: false

storage:
  # -- Volume size per node.
  size: 50Gi
  # -- Storage class. If empty, the default storage class is used.
  class: ""
  # -- Volume retention policy when the release is deleted: Retain or Delete.
  whenDeleted: Retain

archive:
  # -- Object storage for backups and old samples: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
  # az://CONTAINER/PREFIX. If empty, the archive is disabled.
  url: ""
  # -- Secret whose key `archive.key` encrypts the archive. Keep a copy outside the cluster. If empty, the
  # archive is not encrypted.
  keySecret: ""
  # -- Secret with environment variables for object storage, such as AWS_ACCESS_KEY_ID. If empty, the service
  # account's role is used.
  credentialsSecret: ""

resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 4Gi

frontends:
  # -- Number of stateless frontends, which handle writes and queries. If above 0, clients connect only to
  # frontends.
  replicas: 0
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 2Gi
  autoscaling:
    # -- Autoscales the frontends, with frontends.replicas as the minimum.
    enabled: false
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70

agent:
  # -- Runs an agent on each Kubernetes node. It collects host and container metrics and scrapes pods
  # annotated with prometheus.io/scrape. It reads host files, so the namespace must allow privileged pods.
  enabled: false
  # -- Secret whose key `key` is an API key with the write scope. Defaults to the name of the DaemonSet.
  keySecret: ""
  # -- Additional agent configuration: {agent: {labels: {cluster: prod}}, scrape_configs: [...]}.
  config: {}
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 256Mi
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]

service:
  type: ClusterIP
  port: 9090
  annotations: {}

ingress:
  enabled: false
  className: ""
  annotations: {}
  # -- Host names.
  hosts: []
  # -- Secret with the TLS certificate for these hosts.
  tlsSecret: ""

httpRoute:
  # -- Creates a Gateway API HTTPRoute.
  enabled: false
  # -- Gateways: [{name: ..., namespace: ...}].
  parentRefs: []
  # -- Host names.
  hosts: []

cors:
  # -- Regular expression for the origins whose pages may read responses of the API. If empty, no CORS headers
  # are sent.
  origin: ""

alerting:
  # -- Base URL of links in notifications. If empty, that of the Ingress, the HTTPRoute or the Service.
  externalUrl: ""
  # -- Private networks that receivers may be in, such as the Service network: [10.96.0.0/12].
  privateNetworks: []
  # -- Maximum time that rules wait for buffered samples after an outage. If empty, 10m.
  backlogWait: ""

networkPolicy:
  # -- Restricts the inter-node ports to the nodes of this cluster.
  enabled: true

serviceMonitor:
  # -- Creates a ServiceMonitor for the Prometheus Operator.
  enabled: false
  interval: 30s
  labels: {}
  # -- Secret with an API key that can read all tenants: {name: ..., key: ...}.
  apiKey: {}

prometheusRule:
  # -- Creates a PrometheusRule with Saturn's alerts for the Prometheus Operator.
  enabled: false
  # -- Also installs host alerts, based on agent or node_exporter metrics. kube-prometheus-stack has its own.
  hosts: false
  # -- Also installs the always-firing Watchdog alert for a dead man's switch. kube-prometheus-stack has its
  # own.
  watchdog: false
  labels: {}
  # -- URL of the runbooks (docs/alerts.md). Each alert links to its section.
  runbookUrl: docs/alerts.md

dashboards:
  # -- Creates a ConfigMap with the dashboards, labeled for the Grafana sidecar.
  enabled: false
  labels: {grafana_dashboard: "1"}
  # -- Annotations of the ConfigMap, such as {grafana_folder: Saturn}.
  annotations: {}

grafanaDatasource:
  # -- Creates a data source for this cluster, labeled for the Grafana sidecar.
  enabled: false
  labels: {grafana_datasource: "1"}
  # -- Tenant that Grafana queries. Separate several with a pipe character. If empty, the tenant of the API
  # key is used.
  tenant: ""
  # -- Environment variable in the Grafana pod that contains an API key.
  apiKeyVariable: ""
  # -- Path of the nodes' CA certificate in the Grafana pod. If empty, the system trust store is used.
  caFile: ""

serviceAccount:
  annotations: {}

# -- Tenant for the canary samples with which nodes check each other. If empty, the canary is disabled.
canaryTenant: canary

# -- Seconds for which a stopping node keeps serving requests, so that load balancers can remove it first.
shutdownDelaySeconds: 10

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# -- Additional environment variables for the nodes.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# -- Additional containers in each pod.
extraContainers: []
# -- Additional Kubernetes objects to install. They may contain templates.
extraObjects: []
nameOverride: ""
fullnameOverride: ""
