# An application with monitors and rules. It also stands in for kube-state-metrics, with the ConfigMap `pages`.
apiVersion: v1
kind: Pod
metadata: {name: till, labels: {app: till}}
spec:
  nodeName: node-1
  containers:
    - name: web
      image: localhost/busybox:test
      command: [/bin/busybox, httpd, -f, -p, "8080", -h, /pages]
      ports: [{name: web, containerPort: 8080}]
      volumeMounts: [{name: pages, mountPath: /pages}]
  volumes: [{name: pages, configMap: {name: pages}}]
---
apiVersion: v1
kind: Service
metadata: {name: till, labels: {app: till}}
spec: {selector: {app: till}, ports: [{name: web, port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: state, labels: {app.kubernetes.io/name: kube-state-metrics}}
spec: {selector: {app: till}, ports: [{name: http, port: 8080}]}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: till}
spec: {selector: {matchLabels: {app: till}}, endpoints: [{port: web, path: /till}]}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: till}
spec: {selector: {matchLabels: {app: till}}, podMetricsEndpoints: [{port: web, path: /till}]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: till}
spec:
  groups:
    - name: till
      rules:
        - alert: TillIsQuiet
          expr: till_orders{job="till", service="till"} < 10 and on (pod) till_orders{job="shop/till"}
