# -- Nodes that store samples. Before you lower this, drain the last node: the chart refuses otherwise.
replicas: 3
# -- Say that the nodes which a lower number of replicas removes are drained.
drained: false
# -- Copies of each sample, on as many nodes: 1, 3 or 5. After the installation, `saturnctl ring replication` changes it.
replicationFactor: 3
# -- Parts that the data is divided into. Cannot be changed later.
shards: 64
# -- Spread copies over the zones of the Kubernetes nodes, instead of only over pods. Needs Kubernetes 1.35. Choose before you install.
zones: false

image:
  # -- Where the image is, without its tag.
  repository: saturn
  # -- Tag; empty: the version of the chart's Saturn.
  tag: ""
  # -- Digest such as sha256:..., instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # -- Names of secrets for a private registry: [{name: ...}].
  pullSecrets: []

# -- Further settings of the nodes, as in the configuration file: {memory: {max: 4096}}.
config: {}
# -- Users, roles and sign-in: sections of the web configuration, such as {basic_auth_users: {...}}.
webConfig: {}
# -- Listeners and topics of Kafka, as in docs/ingest/other-protocols.md: {otlp: ["0.0.0.0:4317"]}. The service gets their ports; those of listeners ask for no credentials.
sources: {}

secret:
  # -- Name of a secret whose key cluster-secret has 16 bytes or more. Empty: the chart makes one and keeps it. Tools that only render charts, such as
  # Argo CD, need this.
  existing: ""

tls:
  # -- Name of a secret with ca.crt, tls.crt and tls.key, for example of cert-manager. The certificate needs the DNS names saturn-node, localhost, and
  # those of the services. Empty: no TLS.
  secret: ""
  # -- Also accept nodes without TLS, while a running cluster gets its certificates.
  optional: false

storage:
  # -- Disk of each node.
  size: 50Gi
  # -- Storage class; empty: the default one of the Kubernetes cluster.
  class: ""
  # -- What happens to the disks when the release is deleted: Retain or Delete.
  whenDeleted: Retain

archive:
  # -- Where the archive is: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. It is the backup, and holds old samples. Empty: none.
  url: ""
  # -- Name of a secret whose key archive.key encrypts the archive. Keep a copy of it elsewhere. Empty: no encryption.
  keySecret: ""
  # -- Name of a secret with environment variables for the store, such as AWS_ACCESS_KEY_ID. Empty: the role of the service account.
  credentialsSecret: ""

resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 4Gi

frontends:
  # -- Nodes that take writes and answer queries, but store nothing. With some, clients reach only these.
  replicas: 0
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 2Gi
  autoscaling:
    # -- Let Kubernetes choose the number of frontends, from frontends.replicas up.
    enabled: false
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70

agent:
  # -- An agent on each Kubernetes node, for the host, its containers, and its pods with the annotation prometheus.io/scrape. It can read the host's files,
  # so the namespace must allow privileged pods.
  enabled: false
  # -- Name of a secret whose key `key` is an API key that may write. Empty: the name of the DaemonSet.
  keySecret: ""
  # -- More for its configuration file: {agent: {labels: {cluster: prod}}, scrape_configs: [...]}.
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
  # -- Name of a secret with the certificate for these hosts.
  tlsSecret: ""

httpRoute:
  # -- A route of the Gateway API.
  enabled: false
  # -- Gateways: [{name: ..., namespace: ...}].
  parentRefs: []
  # -- Host names.
  hosts: []

networkPolicy:
  # -- Let only nodes of this cluster reach the ports that are for nodes.
  enabled: true

serviceMonitor:
  # -- For the Prometheus Operator.
  enabled: false
  interval: 30s
  labels: {}
  # -- Secret with an API key that may read all tenants: {name: ..., key: ...}.
  apiKey: {}

prometheusRule:
  # -- Alert rules for the Prometheus Operator.
  enabled: false
  # -- Also install rules for hosts, over the metrics of the agent or of node_exporter. kube-prometheus-stack has its own.
  hosts: false
  # -- Also install the alert Watchdog, which always fires, for a dead man's switch. kube-prometheus-stack has its own.
  watchdog: false
  labels: {}
  # -- Where people find docs/alerts.md: each alert links to its section there.
  runbookUrl: docs/alerts.md

dashboards:
  # -- Dashboards in a config map, which the sidecar of Grafana's chart finds by the label.
  enabled: false
  labels: {grafana_dashboard: "1"}
  # -- For example {grafana_folder: Saturn}, if the sidecar sorts dashboards by that.
  annotations: {}

grafanaDatasource:
  # -- This cluster as a data source, which the sidecar of Grafana's chart finds by the label.
  enabled: false
  labels: {grafana_datasource: "1"}
  # -- Tenant that Grafana reads, or several: a|b. Empty: the tenant of the API key.
  tenant: ""
  # -- Environment variable of Grafana's pod that holds an API key.
  apiKeyVariable: ""
  # -- File in Grafana's pod with the authority of the nodes' certificate, such as ca.crt. Empty: Grafana's system knows it.
  caFile: ""

serviceAccount:
  annotations: {}

# -- Tenant for test samples, by which nodes check each other. Empty: none.
canaryTenant: canary

# -- Seconds that a stopping node still takes requests while load balancers learn that it stops.
shutdownDelaySeconds: 10

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# -- More environment variables of the nodes.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# -- More containers in each pod.
extraContainers: []
# -- More objects to install; templates are allowed.
extraObjects: []
nameOverride: ""
fullnameOverride: ""
