{{- include "saturn.complete" . }}
{{- if and .Values.server.enabled .Values.controller.enabled }}
{{- $name := printf "%s-controller" (include "saturn.fullname" .) }}
{{- /* A separate name keeps the controller out of the NetworkPolicy of the nodes. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-controller" (include "saturn.name" .)) "app.kubernetes.io/instance" .Release.Name }}
{{- $data := include "saturn.releaseData" . }}
{{- $rules := list }}
{{- if .Values.agent.enabled }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes") "verbs" (list "list")) }}{{ end }}
{{- if and .Values.monitoring.enabled .Values.monitoring.rules.enabled }}
{{- $rules = append $rules (dict "apiGroups" (list "monitoring.coreos.com") "resources" (list "prometheusrules") "verbs" (list "list")) }}
{{- end }}
{{- with .Values.monitoring }}
{{- if and .enabled .dashboards.enabled }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "configmaps") "verbs" (list "list")) }}{{ end }}
{{- if .enabled }}{{ $rules = append $rules (dict "apiGroups" (list "monitoring.coreos.com") "resources" (list "alertmanagerconfigs") "verbs" (list "list")) }}{{ end }}
{{- if and .enabled .alertmanagerConfigs.enabled }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets" "configmaps") "verbs" (list "get")) }}{{ end }}
{{- if .enabled }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" (list "events") "verbs" (list "create")) }}{{ end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
data: {{- $data | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
{{- if .Values.controller.managePods }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/status], resourceNames: [{{ include "saturn.fullname" . }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- with $rules }}
---
{{ include "saturn.clusterRole" (list $ $name .) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Two controllers could apply different values, or restart two zones.
  strategy: {type: Recreate}
  # It is ready only once the nodes are, and rolling those can take long.
  progressDeadlineSeconds: 86400
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- merge dict $labels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        checksum/release: {{ sha256sum $data }}
        prometheus.io/scrape: "true"
    spec:
      serviceAccountName: {{ $name }}
      {{- include "saturn.podSpec" . | nindent 6 }}
      {{- include "saturn.placement" . | nindent 6 }}
      containers:
        - name: controller
          {{- include "saturn.container" . | nindent 10 }}
          command: [/bin/saturnctl, kubernetes, controller, /etc/saturn/release/release.yml]
          env: {{- include "saturn.clientEnv" . | nindent 12 }}
          ports: [{name: http, containerPort: 9091}]
          readinessProbe:
            httpGet: {path: /-/ready, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          volumeMounts:
            - {name: credentials, mountPath: /etc/saturn/credentials}
            - {name: release, mountPath: /etc/saturn/release}
      volumes:
        {{- include "saturn.clientVolume" . | nindent 8 }}
        {{- include "saturn.releaseVolume" (list . $name false) | nindent 8 }}
{{- else if or .Values.tenants .Values.tenantDefaults .Values.keys }}
{{- fail "tenants, tenantDefaults and keys need server.enabled and controller.enabled" }}
{{- end }}
