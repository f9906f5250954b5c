replicas: 5
zones: true
region: eu
config: {memory: {max: 4096}, log: {format: json}}
webConfig:
  roles: [{role: admin, all_tenants: true, groups: [sre]}]
  sign_in: {issuer: "https://login.example.com", client_id: saturn, url: "https://saturn.example.com"}
sources:
  otlp: [":4317"]
  listeners: [{protocol: statsd, address: ":8125", tenant: shop}]
secret: {existing: my-secret}
tls: {secret: saturn-tls}
storage: {size: 1Ti, class: fast, whenDeleted: Delete, encryptionKeySecret: saturn-storage}
archive: {url: "s3://backups/saturn", keySecret: saturn-archive, credentialsSecret: saturn-s3}
frontends: {replicas: 2, autoscaling: {enabled: true}}
agent: {enabled: true, keySecret: hosts-key, spoolKeySecret: spool-key, config: {agent: {labels: {cluster: prod}}}}
ingress: {enabled: true, className: nginx, hosts: [saturn.example.com], tlsSecret: public-tls}
httpRoute: {enabled: true, parentRefs: [{name: gateway}], hosts: [saturn.example.com]}
serviceMonitor: {enabled: true, labels: {release: prometheus}, apiKey: {name: saturn-key, key: key}}
prometheusRule:
  enabled: true
  hosts: true
  watchdog: true
  labels: {release: prometheus}
  runbookUrl: https://wiki.example.com/saturn/alerts
dashboards: {enabled: true, annotations: {grafana_folder: Saturn}}
grafanaDatasource: {enabled: true, tenant: payments, apiKeyVariable: SATURN_KEY, caFile: /etc/saturn/ca.crt}
monitoring:
  enabled: true
  trustedNamespaces: [monitoring]
  namespaceTenantPrefix: ns-
  spool: {size: 3Gi, class: fast}
  monitors: {readSecrets: true, probes: true, scrapeConfigs: true}
  rules: {namespaceTenants: {shop: kubernetes}}
  dashboards: {enabled: true}
tenantDefaults: {settings: {retention: 90d}}
tenants:
  payments:
    settings: {series_max: 2000000}
    ingest: {ha_pairs: {enabled: false}, aggregation: [{match: sales_total, by: [shop], outputs: [total]}]}
    slos:
      till:
        version: prometheus/v1
        service: till
        slos: [{name: up, objective: 99.5, sli: {raw: {error_ratio_query: "1 - avg(avg_over_time(up[{{.window}}]))"}}}]
    links: [{preset: jaeger, url: "https://jaeger.example.com"}]
    rules: {shop/till: [{name: till, rules: [{alert: TillIsDown, expr: up == 0}]}]}
    alertmanager: {route: {receiver: nobody}, receivers: [{name: nobody}]}
    dashboards: {till: {title: Till, panels: []}}
  search: {alertmanagerSecret: search-alertmanager}
keys:
  prometheus: {scopes: [write], tenants: [payments], tenantLabel: team, tenantPrefix: team-}
  grafana: {scopes: [read], allTenants: true, existingSecret: grafana-key}
commonLabels: {cost-center: monitoring}
topologySpreadConstraints: [{topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
nodeSelector: {disk: nvme}
tolerations: [{key: metrics, operator: Exists}]
priorityClassName: high
podLabels: {team: sre}
podAnnotations: {example.com/a: b}
extraEnv: [{name: RUST_BACKTRACE, value: "1"}]
extraVolumes: [{name: more, emptyDir: {}}]
extraVolumeMounts: [{name: more, mountPath: /more}]
extraContainers:
  - name: proxy
    image: proxy:1
    resources: {limits: {memory: 64Mi}}
    securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
extraObjects:
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: "{{ .Release.Name }}-more"}
    data: {a: b}
imports:
  thanos:
    args: [prometheus-blocks, /blocks, --tenant=platform]
    parts: 2
    env: [{name: AWS_REGION, value: eu-west-1}]
    resources: {limits: {memory: 2Gi}}
    serviceAccountName: thanos
    volumes: [{name: blocks, emptyDir: {}}]
    volumeMounts: [{name: blocks, mountPath: /blocks}]
