{{- include "saturn.complete" . }}
{{- if .Values.monitoring.enabled }}
{{- $name := printf "%s-scraper" (include "saturn.fullname" .) }}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-scraper" (include "saturn.name" .)) "app.kubernetes.io/instance" .Release.Name }}
{{- $monitoring := .Values.monitoring }}
{{- $read := list "list" "watch" }}
{{- $rules := list (dict "apiGroups" (list "") "resources" (list "nodes" "pods" "services") "verbs" $read) (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" $read) (dict "nonResourceURLs" (list "/metrics") "verbs" (list "get")) }}
{{- with $monitoring.monitors }}
{{- if .enabled }}
{{- $rules = append $rules (dict "apiGroups" (list "monitoring.coreos.com") "resources" (list "servicemonitors" "podmonitors" "probes" "scrapeconfigs") "verbs" (list "list")) }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "events") "verbs" (list "create")) }}
{{- if or .probes .scrapeConfigs }}{{ $rules = append $rules (dict "apiGroups" (list "networking.k8s.io") "resources" (list "ingresses") "verbs" $read) }}{{ end }}
{{- if .scrapeConfigs }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "endpoints") "verbs" $read) }}{{ end }}
{{- if $monitoring.trustedNamespaces }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes/metrics") "verbs" (list "get")) }}
{{- $rules = append $rules (dict "nonResourceURLs" (list "/metrics/slis") "verbs" (list "get")) }}
{{- end }}
{{- if .readSecrets }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets" "configmaps") "verbs" (list "get")) }}{{ end }}
{{- end }}
{{- end }}
{{- $config := include "saturn.scraperConfig" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
data:
  agent.yml: | {{- $config | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
---
{{ include "saturn.clusterRole" (list . $name (concat $rules .Values.agent.extraRules)) }}
---
# The scrapers find each other through this Service, and divide the targets among those that respond.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- toYaml $labels | nindent 4 }}
  ports: [{name: http, port: 9092}]
---
# Stable names keep replaced pods out of the fleet's list of silent agents.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* Kubernetes cannot add claims to a StatefulSet, or remove them. */}}
  name: {{ $name }}{{ if $monitoring.spool.size }}-pv{{ end }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
spec:
  replicas: {{ $monitoring.replicas }}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $labels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "saturn.podSpec" . | nindent 6 }}
      {{- include "saturn.placement" . | nindent 6 }}
      topologySpreadConstraints:
        - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $labels }}}}
      containers:
        - name: agent
          {{- include "saturn.container" . | nindent 10 }}
          command: [/bin/saturn-agent]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if $monitoring.spool.size }}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            {{- end }}
            {{- with .Values.agent.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports: [{name: http, containerPort: 9092}]
          resources: {{- toYaml $monitoring.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/saturn-agent}
            - {name: spool, mountPath: /var/lib/saturn-agent}
      volumes:
        {{- include "saturn.agentVolume" (list . $name) | nindent 8 }}
        {{- if not $monitoring.spool.size }}
        - {name: spool, emptyDir: {}}
        {{- else }}
  volumeClaimTemplates:
    - metadata: {name: spool}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $monitoring.spool.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ $monitoring.spool.size }}}}
        {{- end }}
{{- end }}
