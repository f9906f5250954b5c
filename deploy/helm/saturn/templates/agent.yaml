{{- include "saturn.complete" . }}
{{- if .Values.agent.enabled }}
{{- $name := printf "%s-agent" (include "saturn.fullname" .) }}
{{- /* A separate name keeps the agent out of the nodes' selectors. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-agent" (include "saturn.name" .)) "app.kubernetes.io/instance" .Release.Name }}
{{- $config := include "saturn.agentConfig" . }}
{{- /* The agent gets access only to the objects that its jobs discover or attach. */}}
{{- $used := dict "pod" true "node" true }}
{{- range (.Values.agent.config).scrape_configs }}
{{- range .kubernetes_sd_configs }}
{{- $_ := set $used (toString .role) true }}
{{- if hasPrefix "endpoint" (toString .role) }}{{ $_ := set $used "service" true }}{{ end }}
{{- range $key, $enabled := .attach_metadata }}
{{- if $enabled }}{{ $_ := set $used $key true }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- $rules := list }}
{{- $resources := dict "pod" "/pods" "node" "/nodes" "namespace" "/namespaces" "service" "/services" "endpoints" "/endpoints" "endpointslice" "discovery.k8s.io/endpointslices" "ingress" "networking.k8s.io/ingresses" "deployment" "apps/replicasets" "cronjob" "batch/jobs" }}
{{- range $key, $resource := $resources }}
{{- if get $used $key }}{{ $rules = append $rules (dict "apiGroups" (initial (splitList "/" $resource)) "resources" (rest (splitList "/" $resource)) "verbs" (list "list" "watch")) }}{{ end }}
{{- end }}
{{- if and .Values.monitoring.enabled .Values.monitoring.kubelet }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes/metrics") "verbs" (list "get")) }}
{{- end }}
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
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}
  template:
    metadata:
      labels: {{- merge dict $labels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config }}
    spec:
      serviceAccountName: {{ $name }}
      # Interface counters are per network namespace.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      hostPID: true
      securityContext:
        # Root owns the spool directory and the container metadata files.
        runAsUser: 0
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.agent.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      nodeSelector: {{- toYaml .Values.agent.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.agent.tolerations | nindent 8 }}
      containers:
        - name: agent
          {{- include "saturn.container" . | nindent 10 }}
          command: [/bin/saturn-agent, --root.fs=/host]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- with .Values.agent.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/saturn-agent}
            - {name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}
            - {name: spool, mountPath: /var/lib/saturn-agent}
      volumes:
        {{- include "saturn.agentVolume" (list . $name) | nindent 8 }}
        - name: host
          hostPath: {path: /}
        - name: spool
          hostPath: {path: /var/lib/{{ $name }}-{{ .Release.Namespace }}, type: DirectoryOrCreate}
{{- else if not .Values.server.enabled }}
{{- fail "nothing to install: set server.enabled or agent.enabled" }}
{{- end }}
