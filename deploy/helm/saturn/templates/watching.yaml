{{- include "saturn.complete" . }}
{{- $name := include "saturn.fullname" . }}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
    # Without frontends, the client service selects the same nodes, which would be scraped twice.
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [node, frontend]}
  endpoints:
    - port: http
      interval: {{ .Values.serviceMonitor.interval }}
      scheme: {{ include "saturn.scheme" . }}
      # Alerts and dashboards identify a node by its pod name, which is stable across address changes.
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        - {targetLabel: job, replacement: {{ .Release.Namespace }}/{{ $name }}}
      {{- with .Values.serviceMonitor.apiKey }}
      authorization:
        credentials: {{- toYaml . | nindent 10 }}
      {{- end }}
      {{- with .Values.tls.secret }}
      tlsConfig:
        serverName: saturn-node
        ca: {secret: {name: {{ . }}, key: ca.crt}}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- range $file, $isWanted := dict "alerts" true "hosts" .Values.prometheusRule.hosts "watchdog" .Values.prometheusRule.watchdog }}
{{- if $isWanted }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}{{ if ne $file "alerts" }}-{{ $file }}{{ end }}
  labels:
    {{- include "saturn.labels" $ | nindent 4 }}
    {{- with $.Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $.Files.Get (printf "files/%s.yaml" $file) | replace "docs/alerts.md" $.Values.prometheusRule.runbookUrl | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboards
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    {{- with .Values.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.dashboards.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{- (.Files.Glob "files/dashboards/*.json").AsConfig | nindent 2 }}
{{- end }}
{{- if .Values.grafanaDatasource.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-datasource
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    {{- with .Values.grafanaDatasource.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  {{ $name }}.yaml: |
    {{- include "saturn.datasource" . | nindent 4 }}
{{- end }}
