# The defaults of the values that version 0.2.0 of the chart lacks. `helm upgrade --reuse-values` does not read
# values.yaml, so the templates take them from here.
topology: auto
region: ''
preset: ''
server: {enabled: true}
storage: {encryptionKeySecret: ''}
webConfigSecret: ''
tenantDefaults: {}
tenants: {}
keys: {}
imports: {}
controller:
  enabled: true
  managePods: true
  podsPerStep: 0
  prune: true
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 512Mi}
frontends:
  nodeSelector: {}
  tolerations: []
  affinity: {}
agent:
  spoolKeySecret: ''
  tenant: kubernetes
  endpoints: []
  priorityClassName: ''
  extraEnv: []
  extraRules: []
monitoring:
  enabled: false
  kubelet: true
  apiServer: true
  kubeStateMetrics: true
  alerts: true
  interval: 30s
  replicas: 2
  config: {}
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 1Gi}
  trustedNamespaces: []
  namespaceTenantPrefix: ''
  spool: {size: auto, class: ''}
  alertmanagerConfigs: {enabled: false, selector: ''}
  dashboards: {enabled: false, selector: grafana_dashboard=1}
  monitors: {enabled: true, probes: false, scrapeConfigs: false, selector: '', readSecrets: false, readFiles: false}
  rules:
    enabled: true
    selector: ''
    namespaceTenants: {}
    groupDefaults: {}
cors: {origin: ''}
alerting:
  externalUrl: ''
  privateNetworks: []
  backlogWait: ''
  quorumLossReceiver: ''
  quorumLossTenant: ''
serviceAccount: {create: true, name: ''}
topologySpreadConstraints: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
updateStrategy: {type: RollingUpdate}
podDisruptionBudget: {enabled: true, maxUnavailable: 1}
commonLabels: {}
initContainers: []
