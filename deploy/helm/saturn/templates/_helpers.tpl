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
{{- /* Flux appends +DIGEST to the version. A label cannot hold that, and a new digest must not restart pods. */}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name (splitList "+" .Chart.Version | first) | trunc 63 | trimAll "-._" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The component that serves clients. */}}
{{- define "saturn.clientComponent" -}}
{{- if gt (int .Values.frontends.replicas) 0 }}frontend{{ else }}node{{ end -}}
{{- end -}}

{{- define "saturn.scheme" -}}
{{- if .Values.tls.secret }}https{{ else }}http{{ end -}}
{{- end -}}

{{- define "saturn.image" -}}
{{- $repository := .Values.image.repository -}}
{{- with (.Values.global).imageRegistry -}}
{{- $repository = printf "%s/%s" . (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") -}}
{{- end -}}
{{- with .Values.image -}}
{{- if .digest }}{{ $repository }}@{{ .digest }}{{ else }}{{ $repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "saturn.url" -}}
{{- printf "%s://%s.%s.svc:%d" (include "saturn.scheme" .) (include "saturn.fullname" .) .Release.Namespace (int .Values.service.port) -}}
{{- end -}}

{{- define "saturn.serviceAccountName" -}}
{{- .Values.serviceAccount.name | default (include "saturn.fullname" .) -}}
{{- end -}}

{{/* The fields that all containers have. */}}
{{- define "saturn.container" -}}
image: {{ include "saturn.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end -}}

{{/* The fields that all pods have, except for the agents on hosts. */}}
{{- define "saturn.podSpec" -}}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- end -}}

{{/* Where a pod that is not a node may run. */}}
{{- define "saturn.placement" -}}
nodeSelector: {{ toJson (.Values.nodeSelector | default dict) }}
tolerations: {{ toJson (.Values.tolerations | default list) }}
{{- end -}}

{{/* The environment and the volume with which saturnctl reaches the cluster. Neither Secret exists before the first install. */}}
{{- define "saturn.clientEnv" -}}
- {name: SATURN_ADDRESS, value: {{ include "saturn.url" . | quote }}}
- {name: SATURN_CLUSTER_SECRET_FILE, value: /etc/saturn/credentials/cluster-secret}
{{- if .Values.tls.secret }}
- {name: SATURN_CA_FILE, value: /etc/saturn/credentials/ca.crt}
{{- end }}
{{- end -}}

{{- define "saturn.clientVolume" -}}
- name: credentials
  projected:
    defaultMode: 0440
    sources:
      - secret: {name: {{ include "saturn.secretName" . }}, optional: true, items: [{key: cluster-secret, path: cluster-secret}]}
      {{- with .Values.tls.secret }}
      - secret: {name: {{ . }}, optional: true, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
{{- end -}}

{{/* A ClusterRole and its binding. Arguments: the root context, the service account, the rules. */}}
{{- define "saturn.clusterRole" -}}
{{- $root := index . 0 -}}{{- $account := index . 1 -}}
{{- $name := printf "%s-%s" $account $root.Release.Namespace -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" $root | nindent 4 }}
rules: {{- toYaml (index . 2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" $root | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ $root.Release.Namespace }}}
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
{{- coalesce (.Values.alerting).externalUrl (first $urls) (include "saturn.url" .) -}}
{{- end -}}

{{/* The configuration file. Settings from the values take precedence. */}}
{{- define "saturn.config" -}}
{{- $join := printf "%s-nodes.%s.svc:7946" (include "saturn.fullname" .) .Release.Namespace -}}
{{- $cluster := dict "join" $join "expect" (int .Values.replicationFactor) "replication_factor" (int .Values.replicationFactor) "shards" (int .Values.shards) "rejoin" true -}}
{{- if .Values.tls.secret -}}
{{- $_ := set $cluster "tls_dir" "/etc/saturn/tls" -}}
{{- $_ := set $cluster "tls_optional" .Values.tls.optional -}}
{{- end -}}
{{- with .Values.region }}{{ $_ := set $cluster "region" . }}{{ end -}}
{{- $alerting := dict -}}
{{- if not (hasKey .Values.config "alerting.external_url") }}{{ $_ := set $alerting "external_url" (include "saturn.externalUrl" .) }}{{ end -}}
{{- with (.Values.alerting).privateNetworks }}{{ $_ := set $alerting "private_networks" (join "," .) }}{{ end -}}
{{- with (.Values.alerting).backlogWait }}{{ $_ := set $alerting "backlog_wait" . }}{{ end -}}
{{- with (.Values.alerting).quorumLossReceiver }}{{ $_ := set $alerting "quorum_loss_receiver" . }}{{ end -}}
{{- with (.Values.alerting).quorumLossTenant }}{{ $_ := set $alerting "quorum_loss_tenant" . }}{{ end -}}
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
{{- with $.Values.archive.lagMax }}{{ $_ := set $archive "lag_max" . }}{{ end -}}
{{- $_ := set $config "archive" $archive -}}
{{- end -}}
{{- if .Values.storage.encryptionKeySecret }}{{ $_ := set $config "storage" (dict "encryption_key_file" "/etc/saturn/storage/storage.key") }}{{ end -}}
{{- if .Values.sources }}{{ $_ := set $config "sources" (dict "file" "/etc/saturn/config/sources.yml") }}{{ end -}}
{{- with (.Values.cors).origin }}{{ $_ := set $config.web "cors" (dict "origin" .) }}{{ end -}}
{{- if and .Values.tls.secret .Values.tls.optional }}{{ $_ := set $config.web "tls_optional" true }}{{ end -}}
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
{{- $url := include "saturn.url" . -}}
{{- $alerts := printf "%s-alerts" $name -}}
{{- $queries := merge (dict "customQueryParameters" "partial_response=true" "prometheusType" "Mimir" "manageAlerts" true "alertmanagerUid" $alerts) $json -}}
{{- $source := dict "name" $name "type" "prometheus" "access" "proxy" "url" $url "jsonData" $queries "secureJsonData" $secure -}}
{{- $notify := merge (dict "implementation" "mimir") (omit $json "httpMethod") -}}
{{- $receiver := dict "name" $alerts "uid" $alerts "type" "alertmanager" "access" "proxy" "url" (printf "%s/am" $url) "jsonData" $notify "secureJsonData" $secure -}}
{{- toYaml (dict "apiVersion" 1 "datasources" (list $source $receiver)) -}}
{{- end -}}
