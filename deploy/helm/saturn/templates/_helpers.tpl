{{- define "saturn.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "saturn.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" -}}
{{- else if contains (include "saturn.name" .) .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "saturn.name" .) | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "saturn.selector" -}}
app.kubernetes.io/name: {{ include "saturn.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "saturn.labels" -}}
{{ include "saturn.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{/* The component that serves clients. */}}
{{- define "saturn.clientComponent" -}}
{{- if gt (int .Values.frontends.replicas) 0 }}frontend{{ else }}node{{ end -}}
{{- end -}}

{{- define "saturn.scheme" -}}
{{- if .Values.tls.secret }}https{{ else }}http{{ end -}}
{{- end -}}

{{- define "saturn.image" -}}
{{- with .Values.image -}}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "saturn.secretName" -}}
{{- .Values.secret.existing | default (printf "%s-cluster" (include "saturn.fullname" .)) -}}
{{- end -}}

{{/* The base of links in notifications: the first host of the Ingress or the HTTPRoute, or else the Service. */}}
{{- define "saturn.externalUrl" -}}
{{- $urls := list -}}
{{- if .Values.ingress.enabled -}}
{{- range .Values.ingress.hosts }}{{ if not (contains "*" .) }}{{ $urls = append $urls (printf "%s://%s" (empty $.Values.ingress.tlsSecret | ternary "http" "https") .) }}{{ end }}{{ end -}}
{{- end -}}
{{- if .Values.httpRoute.enabled -}}
{{- range .Values.httpRoute.hosts }}{{ if not (contains "*" .) }}{{ $urls = append $urls (printf "https://%s" .) }}{{ end }}{{ end -}}
{{- end -}}
{{- $service := printf "%s://%s.%s.svc:%d" (include "saturn.scheme" .) (include "saturn.fullname" .) .Release.Namespace (int .Values.service.port) -}}
{{- coalesce (.Values.alerting).externalUrl (first $urls) $service -}}
{{- end -}}

{{/* The configuration file. Settings from the values take precedence. */}}
{{- define "saturn.config" -}}
{{- $join := printf "%s-nodes.%s.svc:7946" (include "saturn.fullname" .) .Release.Namespace -}}
{{- $cluster := dict "join" $join "expect" (int .Values.replicationFactor) "replication_factor" (int .Values.replicationFactor) "shards" (int .Values.shards) -}}
{{- if .Values.tls.secret -}}
{{- $_ := set $cluster "tls_dir" "/etc/saturn/tls" -}}
{{- $_ := set $cluster "tls_optional" .Values.tls.optional -}}
{{- end -}}
{{- $alerting := dict -}}
{{- if not (hasKey .Values.config "alerting.external_url") }}{{ $_ := set $alerting "external_url" (include "saturn.externalUrl" .) }}{{ end -}}
{{- with (.Values.alerting).privateNetworks }}{{ $_ := set $alerting "private_networks" (join "," .) }}{{ end -}}
{{- with (.Values.alerting).backlogWait }}{{ $_ := set $alerting "backlog_wait" . }}{{ end -}}
{{- $config := dict
      "alerting" $alerting
      "data_dir" "/data"
      "http" (dict "listen" ":9090")
      "grpc" (dict "listen" ":9095")
      "gossip" (dict "listen" ":7946")
      "shutdown" (dict "delay" (printf "%ds" (int .Values.shutdownDelaySeconds)))
      "web" (dict "config" (dict "file" "/etc/saturn/web/web.yml"))
      "cluster" $cluster -}}
{{- with .Values.archive.url -}}
{{- $archive := dict "url" . -}}
{{- if $.Values.archive.keySecret }}{{ $_ := set $archive "key_file" "/etc/saturn/archive/archive.key" }}{{ end -}}
{{- $_ := set $config "archive" $archive -}}
{{- end -}}
{{- if .Values.sources }}{{ $_ := set $config "sources" (dict "file" "/etc/saturn/config/sources.yml") }}{{ end -}}
{{- with (.Values.cors).origin }}{{ $_ := set $config.web "cors" (dict "origin" .) }}{{ end -}}
{{- with .Values.canaryTenant }}{{ $_ := set $config "canary" (dict "tenant" .) }}{{ end -}}
{{- toYaml (mergeOverwrite $config (deepCopy .Values.config)) -}}
{{- end -}}

{{/* The ports of listeners, as a list. */}}
{{- define "saturn.sourcePorts" -}}
{{- range .Values.sources.otlp }}
- {port: {{ splitList ":" . | last }}, protocol: TCP}
{{- end }}
{{- range .Values.sources.listeners }}
{{- if not (hasPrefix "/" .address) }}
- {port: {{ splitList ":" .address | last }}, protocol: TCP}
- {port: {{ splitList ":" .address | last }}, protocol: UDP}
{{- end }}
{{- end }}
{{- end -}}

{{- define "saturn.webConfig" -}}
{{- $web := dict -}}
{{- if .Values.tls.secret -}}
{{- $_ := set $web "tls_server_config" (dict "cert_file" "/etc/saturn/tls/tls.crt" "key_file" "/etc/saturn/tls/tls.key") -}}
{{- end -}}
{{- toYaml (mergeOverwrite $web (deepCopy .Values.webConfig)) -}}
{{- end -}}

{{/* Grafana data source for this cluster. Grafana substitutes the API key and the CA certificate. */}}
{{- define "saturn.datasource" -}}
{{- $values := .Values.grafanaDatasource -}}
{{- $json := dict "httpMethod" "POST" -}}
{{- $secure := dict -}}
{{- $headers := list -}}
{{- with $values.tenant }}{{ $headers = append $headers (list "X-Scope-OrgID" .) }}{{ end -}}
{{- with $values.apiKeyVariable }}{{ $headers = append $headers (list "Authorization" (printf "Bearer ${%s}" .)) }}{{ end -}}
{{- range $index, $header := $headers -}}
{{- $_ := set $json (printf "httpHeaderName%d" (add1 $index)) (first $header) -}}
{{- $_ := set $secure (printf "httpHeaderValue%d" (add1 $index)) (last $header) -}}
{{- end -}}
{{- with $values.caFile -}}
{{- $_ := set $json "tlsAuthWithCACert" true -}}
{{- $_ := set $secure "tlsCACert" (printf "$__file{%s}" .) -}}
{{- end -}}
{{- $name := include "saturn.fullname" . -}}
{{- $url := printf "%s://%s.%s.svc:%d" (include "saturn.scheme" .) $name .Release.Namespace (int .Values.service.port) -}}
{{- $alerts := printf "%s-alerts" $name -}}
{{- $queries := merge (dict "prometheusType" "Mimir" "manageAlerts" true "alertmanagerUid" $alerts) $json -}}
{{- $source := dict "name" $name "type" "prometheus" "access" "proxy" "url" $url "jsonData" $queries "secureJsonData" $secure -}}
{{- $notify := merge (dict "implementation" "mimir") (omit $json "httpMethod") -}}
{{- $receiver := dict "name" $alerts "uid" $alerts "type" "alertmanager" "access" "proxy" "url" (printf "%s/am" $url) "jsonData" $notify "secureJsonData" $secure -}}
{{- toYaml (dict "apiVersion" 1 "datasources" (list $source $receiver)) -}}
{{- end -}}

{{/* The pod of a node. Arguments: the root context, the component, its resources. */}}
{{- define "saturn.pod" -}}
{{- $root := index . 0 -}}{{- $component := index . 1 -}}{{- $resources := index . 2 -}}
{{- with $root -}}
metadata:
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
    {{- with .Values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    checksum/config: {{ include "saturn.config" . | sha256sum }}
    {{- with .Values.sources }}
    checksum/sources: {{ toYaml . | sha256sum }}
    {{- end }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ include "saturn.fullname" . }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ add 60 .Values.shutdownDelaySeconds }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.affinity }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
    {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "saturn.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $component }}
    {{- end }}
  containers:
    - name: saturn
      image: {{ include "saturn.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [--config.file=/etc/saturn/config/saturn.yml{{ if eq $component "frontend" }}, --roles=frontend{{ end }}]
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: SATURN_NODE_ZONE
          {{- if .Values.zones }}
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          {{- else }}
          value: $(POD_NAME)
          {{- end }}
        - name: SATURN_CLUSTER_ADVERTISE
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        # saturnctl in this container uses these as well.
        - name: SATURN_CLUSTER_SECRET_FILE
          value: /etc/saturn/secret/cluster-secret
        - name: SATURN_ADDRESS
          value: {{ include "saturn.scheme" . }}://localhost:9090
        {{- if .Values.tls.secret }}
        - name: SATURN_CA_FILE
          value: /etc/saturn/tls/ca.crt
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.archive.credentialsSecret }}
      envFrom: [{secretRef: {name: {{ . }}}}]
      {{- end }}
      ports:
        - {name: http, containerPort: 9090}
        - {name: grpc, containerPort: 9095}
        - {name: gossip, containerPort: 7946, protocol: UDP}
      # A node responds while it replays its write-ahead log. A restart would only repeat the replay.
      startupProbe:
        httpGet: {path: /-/healthy, port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 2
        failureThreshold: 30
      livenessProbe:
        httpGet: {path: /-/healthy, port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 10
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /-/ready, port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 3
        timeoutSeconds: 3
        failureThreshold: 2
      resources: {{- toYaml $resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/saturn/config}
        - {name: web, mountPath: /etc/saturn/web}
        - {name: secret, mountPath: /etc/saturn/secret}
        {{- if .Values.tls.secret }}
        - {name: tls, mountPath: /etc/saturn/tls}
        {{- end }}
        {{- if .Values.archive.keySecret }}
        - {name: archive, mountPath: /etc/saturn/archive}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - name: config
      configMap: {name: {{ include "saturn.fullname" . }}}
    - name: web
      secret: {secretName: {{ include "saturn.fullname" . }}-web, defaultMode: 0440}
    - name: secret
      secret: {secretName: {{ include "saturn.secretName" . }}, defaultMode: 0440}
    {{- if .Values.tls.secret }}
    - name: tls
      secret: {secretName: {{ .Values.tls.secret }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.archive.keySecret }}
    - name: archive
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
    {{- if eq $component "frontend" }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
{{- end -}}
