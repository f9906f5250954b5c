# The objects of a team, some of which are refused, and a monitor in a trusted namespace that needs the token.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: apiserver, namespace: metrics}
spec:
  namespaceSelector: {matchNames: [default]}
  selector: {matchLabels: {component: apiserver}}
  endpoints:
    - port: https
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig: {caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, serverName: kubernetes.default.svc}
      path: /metrics/slis
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: token, namespace: shop}
spec:
  selector: {matchLabels: {app: till}}
  endpoints: [{port: web, bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token}]
---
apiVersion: monitoring.coreos.com/v1
kind: Probe
metadata: {name: till, namespace: shop}
spec:
  prober: {url: "till.shop.svc:8080", path: /till}
  targets: {staticConfig: {static: [example.com]}}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata: {name: till, namespace: shop}
spec:
  metricsPath: /till
  staticConfigs: [{targets: ["till.shop.svc:8080"], labels: {namespace: other}}]
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: AlertmanagerConfig
metadata: {name: till, namespace: shop}
spec:
  route: {receiver: team}
  receivers: [{name: team, webhookConfigs: [{urlSecret: {name: till, key: url}}]}]
---
apiVersion: v1
kind: Secret
metadata: {name: till, namespace: shop}
stringData: {url: "https://hooks.example.com/till"}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: AlertmanagerConfig
metadata: {name: broken, namespace: shop}
spec: {route: {receiver: missing}}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: busy, namespace: shop}
spec: {groups: [{name: till, rules: [{alert: TillIsBusy, expr: till_orders > 100}]}]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: broken, namespace: shop}
spec: {groups: [{name: till, rules: [{alert: Broken, expr: (}]}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: dashboards, namespace: shop, labels: {grafana_dashboard: "1"}}
data:
  orders.json: '{"uid": "orders", "title": "Orders", "panels": []}'
