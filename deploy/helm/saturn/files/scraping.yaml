# The agent settings and the jobs of `monitoring`. The labels are those that kube-prometheus's rules and dashboards use.
agent:
  pods: "on"
  pod_labels: [app, app.kubernetes.io/name]
  host:
    job: node-exporter
    # These change with each pod. The kubelet reports the usage of volumes.
    exclude_mounts: [/var/lib/kubelet/pods, /var/lib/kubelet/plugins, /run/containerd, /run/k3s/containerd, /run/containers]

# kube-state-metrics exposes a whole cluster as one target. These limits fit the default `monitoring.resources`.
scraper:
  agent: {series_limit: 300000}
  global: {body_size_limit: 128MB}

kubelet:
  # The timestamps of cAdvisor are up to a minute old, and series with timestamps get no stale markers.
  honor_timestamps: false
  scheme: https
  honor_labels: true
  bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
  # Most kubelets sign their own certificates. The agent connects only to its own host.
  tls_config: {insecure_skip_verify: true}
  kubernetes_sd_configs: [{role: node}]
  relabel_configs:
    - {target_label: job, replacement: kubelet}
    - {source_labels: [__metrics_path__], target_label: metrics_path}
    - {source_labels: [__meta_kubernetes_node_name], target_label: node}
  metric_relabel_configs:
    # The control groups of the host's own services.
    - {source_labels: [id, pod], regex: "/.+;", action: drop}

apiServer:
  job_name: apiserver
  scheme: https
  bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
  tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, server_name: kubernetes.default.svc}
  kubernetes_sd_configs:
    - role: endpointslice
      namespaces: {names: [default]}
      selectors: [{role: endpointslice, label: kubernetes.io/service-name=kubernetes}]
  relabel_configs:
    - {source_labels: [__meta_kubernetes_service_name], target_label: service}
    - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
  metric_relabel_configs:
    # Large histograms that no common rule or dashboard uses.
    - source_labels: [__name__]
      regex: (etcd_request_duration_seconds|apiserver_(request_duration_seconds|request_body_size_bytes|response_sizes|watch_.+))_bucket
      action: drop

kubeStateMetrics:
  job_name: kube-state-metrics
  fallback_scrape_protocol: PrometheusText0.0.4
  honor_labels: true
  kubernetes_sd_configs:
    - role: endpointslice
      selectors:
        - {role: endpointslice, label: app.kubernetes.io/name=kube-state-metrics}
        - {role: service, label: app.kubernetes.io/name=kube-state-metrics}
        - {role: pod, label: app.kubernetes.io/name=kube-state-metrics}
  relabel_configs:
    - {source_labels: [__meta_kubernetes_endpointslice_port_name], regex: http|http-metrics, action: keep}
