# -- Number of storage nodes. If you lower it, the upgrade first drains the nodes that it removes.
replicas: 3
# -- Allows a lower `replicas` value although the cluster cannot be reached to drain its nodes, also in an install
# over retained volumes.
drained: false
# -- Number of nodes that store each sample: 1, 3 or 5. A higher value is applied. To lower it, also run
# `saturnctl ring replication`.
replicationFactor: 3
# -- Initial number of shards. Keep the value, and add shards with `saturnctl ring shards`.
shards: 64
# -- Name of this cluster among several regions. Register the others with `saturnctl region add`.
region: ""
# -- What keeps the replicas of a shard apart. `auto`: zones if there are at least three, or else hosts; it needs
# a ClusterRole to list nodes. `host`: hosts. `pod`: only pods.
topology: auto
# -- Uses the zones of the Kubernetes nodes even if there are fewer than three.
zones: false
# -- Sets `resources` and `storage.size`, unless you change them, for a number of active series per node: `small`
# (100,000), `medium` (1 million) or `large` (5 million). Without a preset, a new release has the sizes of `medium`.
preset: ""

server:
  # -- Installs the database. If false, only the agent is installed, and sends to `agent.endpoints`.
  enabled: true

image:
  # -- Image repository, without the tag. The default is the name that `make image` gives.
  repository: localhost/saturn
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
# -- Existing Secret whose key `web.yml` replaces `webConfig`. With TLS, it must include `tls_server_config`.
webConfigSecret: ""
# -- Ingestion listeners and Kafka topics (see docs/ingest/other-protocols.md): {otlp: [":4317"]}. The
# Service exposes their ports. The ports of `listeners` are unauthenticated.
sources: {}

# -- `settings`, `ingest` and `blockedQueries` for all tenants: {settings: {retention: 90d}}.
tenantDefaults: {}
# -- Tenants by name, with their settings, rules, dashboards and Alertmanager configuration
# (see docs/kubernetes/declare.md).
tenants: {}
# -- API keys by name: {prometheus: {scopes: [write], tenants: [demo]}}. Each is generated into the Secret
# RELEASE-key-NAME, unless it names an `existingSecret`.
keys: {}

controller:
  # -- Runs the pod that applies tenants and keys, and forgets removed nodes.
  enabled: true
  # -- Lets the controller restart pods by zone, guard evictions and scale-downs, and expand volumes. Set it to
  # false only if the controller may not delete pods.
  managePods: true
  # -- Maximum number of pods that restart together. 0 stands for a whole zone.
  podsPerStep: 0
  # -- Deletes the settings, keys, rules and dashboards that are removed from the values.
  prune: true
  resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 512Mi}}

secret:
  # -- Existing Secret whose key `cluster-secret` has at least 16 bytes. If empty, a hook generates one, which is
  # kept when the release is deleted.
  existing: ""

tls:
  # -- Secret with ca.crt, tls.crt and tls.key, for example from cert-manager. The certificate must include
  # the DNS names saturn-node, localhost and those of the Services. If empty, TLS is disabled.
  secret: ""
  # -- Also accepts nodes and clients without TLS. Use it while you enable TLS on a running cluster.
  optional: false

storage:
  # -- Volume size per node. You can raise it later. Volumes never shrink. If empty, that of the preset, or else that of
  # the release's existing volumes, or else 600Gi.
  size: ""
  # -- Storage class. If empty, the default storage class is used.
  class: ""
  # -- Volume retention policy when the release is deleted: Retain or Delete.
  whenDeleted: Retain
  # -- Secret whose key `storage.key` encrypts the data directories. Keep a copy outside the cluster. If empty, they
  # are not encrypted.
  encryptionKeySecret: ""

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
  # -- Maximum age of samples that are not in the archive yet, from 5m to 4h. If empty, 4h.
  lagMax: ""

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
  # -- If empty, that of the nodes.
  nodeSelector: {}
  # -- If empty, those of the nodes.
  tolerations: []
  # -- If empty, that of the nodes.
  affinity: {}

agent:
  # -- Runs an agent on each Kubernetes node. It collects host and container metrics and scrapes pods
  # annotated with prometheus.io/scrape. It reads host files, so the namespace must allow privileged pods.
  enabled: false
  # -- Secret whose key `key` is an API key with the write scope. Defaults to the name of the DaemonSet, which is
  # generated if it does not exist.
  keySecret: ""
  # -- Secret whose key `spool.key` encrypts the spools of the agents and the scrapers. If empty, they are not encrypted.
  spoolKeySecret: ""
  # -- Tenant of the generated key, and of the rules of `monitoring`. With your own key, set it to that key's
  # tenant.
  tenant: kubernetes
  # -- URLs of the cluster to send to. If empty, the Service of this release.
  endpoints: []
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
  priorityClassName: ""
  extraEnv: []
  # -- Additional rules of the agent's ClusterRole.
  extraRules: []

monitoring:
  # -- Monitors this Kubernetes cluster (see docs/kubernetes/monitor.md). It also enables the agent.
  enabled: false
  # -- Scrapes each kubelet. Its container metrics replace those of the agent.
  kubelet: true
  # -- Scrapes the API server.
  apiServer: true
  # -- Scrapes kube-state-metrics, which is installed separately.
  kubeStateMetrics: true
  # -- Loads Saturn's alerts for Kubernetes and for hosts into `agent.tenant`.
  alerts: true
  interval: 30s
  # -- Number of scrapers: the agents that share the targets that belong to no single host.
  replicas: 2
  # -- Namespaces whose monitors may use the scrapers' service account token, such as that of kube-prometheus.
  trustedNamespaces: []
  # -- If set, each namespace has its own tenant for its series, rules and dashboards: this text, and its name.
  namespaceTenantPrefix: ""
  spool:
    # -- Size of each scraper's volume for unsent samples, such as 4Gi. `auto`: 2Gi if the release has the
    # database, or else no volume. If empty, there is no volume.
    size: auto
    # -- Its storage class. If empty, the default one, or with the size `auto` that of the nodes.
    class: ""
  # -- Additional configuration of the scrapers: {agent: {series_limit: 1000000}, scrape_configs: [...]}.
  config: {}
  resources: {requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 1Gi}}
  monitors:
    # -- Scrapes the targets of ServiceMonitor and PodMonitor objects.
    enabled: true
    # -- Also scrapes the targets of Probe objects.
    probes: false
    # -- Also scrapes the targets of ScrapeConfig objects.
    scrapeConfigs: false
    # -- Label selector for these objects, such as `release=saturn`.
    selector: ""
    # -- Lets the objects use Secrets and ConfigMaps of their namespace. The scrapers can then read all Secrets.
    readSecrets: false
    # -- Lets the objects use the files of the scrapers, including their API key and service account token.
    readFiles: false
  rules:
    # -- Syncs PrometheusRule objects into `agent.tenant`.
    enabled: true
    # -- Label selector for these objects.
    selector: ""
    # -- Other tenants by Kubernetes namespace: {shop: payments}.
    namespaceTenants: {}
    # -- Keys for all rule groups that do not set them: {shadow: true, external_labels: {site: eu}}.
    groupDefaults: {}
  dashboards:
    # -- Syncs the Grafana dashboards in ConfigMaps into the same tenants as the rules of their namespaces.
    enabled: false
    # -- Label selector for these ConfigMaps.
    selector: grafana_dashboard=1
  alertmanagerConfigs:
    # -- Adds AlertmanagerConfig objects to the Alertmanager configurations of those tenants. The controller can then read
    # all Secrets.
    enabled: false
    # -- Label selector for these objects.
    selector: ""

service:
  type: ClusterIP
  port: 9090
  # -- PreferDualStack or RequireDualStack gives the Service an address of each IP family.
  ipFamilyPolicy: ""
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
  # -- Receiver that a node notifies after two minutes without a quorum. If empty, nobody is notified.
  quorumLossReceiver: ""
  # -- Tenant whose Alertmanager configuration defines that receiver.
  quorumLossTenant: ""

networkPolicy:
  # -- Restricts the inter-node ports to the nodes of this cluster.
  enabled: true

serviceMonitor:
  # -- Creates a ServiceMonitor for the Prometheus Operator.
  enabled: false
  interval: 30s
  labels: {}
  # -- Secret with an API key of the scope `metrics`: {name: ..., key: ...}. If empty, the controller creates the
  # key `service-monitor`.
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
  # -- Creates the service account of the nodes.
  create: true
  # -- Its name. Defaults to the name of the StatefulSet.
  name: ""
  annotations: {}

# -- Tenant for the canary samples with which nodes check each other. If empty, the canary is disabled.
canaryTenant: canary

# -- Jobs that run `saturnctl import`, by name. Each has `args`, and optionally `parts`, `env`, `resources`, `serviceAccountName`, `volumes` and `volumeMounts`.
imports: {}

# -- Seconds for which a stopping node keeps serving requests, so that load balancers can remove it first.
shutdownDelaySeconds: 10

nodeSelector: {}
tolerations: []
affinity: {}
# -- Replaces the default constraints, which spread the pods over zones and hosts where possible.
topologySpreadConstraints: []
# -- Security context of all pods but the agents on hosts. On OpenShift, set its three IDs to null.
podSecurityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
# -- Security context of all containers.
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
# -- Update strategy of the StatefulSet. With any other value, the controller restarts no pods.
updateStrategy: {type: RollingUpdate}
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1
# -- Labels of all objects.
commonLabels: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# -- Additional environment variables for the nodes.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# -- Additional init containers in each pod.
initContainers: []
# -- Additional containers in each pod.
extraContainers: []
# -- Additional Kubernetes objects to install. They may contain templates.
extraObjects: []
nameOverride: ""
fullnameOverride: ""
# -- For the `condition` of a chart that depends on this one.
enabled: true
global:
  # -- Replaces the registry of `image.repository`.
  imageRegistry: ""
