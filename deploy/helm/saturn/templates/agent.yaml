{{- if .Values.agent.enabled }}
{{- $name := printf "%s-agent" (include "saturn.fullname" .) }}
{{- /* A separate name keeps the agent out of the nodes' selectors. */}}
{{- $labels := dict "app.kubernetes.io/name" (printf "%s-agent" (include "saturn.name" .)) "app.kubernetes.io/instance" .Release.Name }}
{{- $url := printf "%s://%s.%s.svc:%d" (include "saturn.scheme" .) (include "saturn.fullname" .) .Release.Namespace (int .Values.service.port) }}
{{- $agent := dict "endpoints" (list $url) "instance" "${NODE_NAME}" "bearer_token_file" "/etc/saturn-agent/secret/key" }}
{{- if .Values.tls.secret }}{{ $_ := set $agent "tls_config" (dict "ca_file" "/etc/saturn-agent/secret/ca.crt") }}{{ end }}
{{- $config := toYaml (mergeOverwrite (dict "agent" $agent) (deepCopy .Values.agent.config)) }}
{{- /* The agent gets access only to the metadata that its jobs attach. */}}
{{- $attached := dict }}
{{- range .Values.agent.config.scrape_configs }}
{{- range .kubernetes_sd_configs }}
{{- range $key, $enabled := .attach_metadata }}
{{- if $enabled }}{{ $_ := set $attached $key true }}{{ end }}
{{- end }}
{{- end }}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods, nodes], verbs: [list, watch]}
  {{- if $attached.namespace }}
  - {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
  {{- end }}
  {{- if $attached.deployment }}
  - {apiGroups: [apps], resources: [replicasets], verbs: [list, watch]}
  {{- end }}
  {{- if $attached.cronjob }}
  - {apiGroups: [batch], resources: [jobs], verbs: [list, watch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-{{ .Release.Namespace }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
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
      labels: {{- toYaml $labels | nindent 8 }}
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
      nodeSelector: {{- toYaml .Values.agent.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.agent.tolerations | nindent 8 }}
      containers:
        - name: agent
          image: {{ include "saturn.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/bin/saturn-agent, --root.fs=/host]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/saturn-agent}
            - {name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}
            - {name: spool, mountPath: /var/lib/saturn-agent}
      volumes:
        - name: config
          projected:
            defaultMode: 0400
            sources:
              - configMap: {name: {{ $name }}}
              # The key can only be created once the cluster runs. Until then, samples stay in the spool.
              - secret: {name: {{ .Values.agent.keySecret | default $name }}, optional: true, items: [{key: key, path: secret/key}]}
              {{- with .Values.tls.secret }}
              - secret: {name: {{ . }}, items: [{key: ca.crt, path: secret/ca.crt}]}
              {{- end }}
        - name: host
          hostPath: {path: /}
        - name: spool
          hostPath: {path: /var/lib/{{ $name }}-{{ .Release.Namespace }}, type: DirectoryOrCreate}
{{- end }}
