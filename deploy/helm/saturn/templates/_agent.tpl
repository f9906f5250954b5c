{{/* The settings with which an agent reaches the cluster. */}}
{{- define "saturn.agentConnection" -}}
{{- if not (or .Values.server.enabled .Values.agent.endpoints (dig "agent" "endpoints" "" (.Values.agent.config | default dict))) -}}
{{- fail "agent.endpoints is required if server.enabled is false" -}}
{{- end -}}
endpoints: {{ .Values.agent.endpoints | default (list (include "saturn.url" .)) | toJson }}
bearer_token_file: /etc/saturn-agent/secret/key
{{- if .Values.tls.secret }}
tls_config: {ca_file: /etc/saturn-agent/secret/ca.crt}
{{- end }}
{{- end -}}

{{/* The configuration of the agent on each host. */}}
{{- define "saturn.agentConfig" -}}
{{- $agent := merge (dict "instance" "${NODE_NAME}") (include "saturn.agentConnection" . | fromYaml) -}}
{{- if .Values.agent.spoolKeySecret }}{{ $_ := set $agent "spool" (dict "encryption_key_file" "/etc/saturn-agent/secret/spool.key") }}{{ end -}}
{{- $jobs := list -}}
{{- with .Values.monitoring -}}
{{- if .enabled -}}
{{- $defaults := $.Files.Get "files/scraping.yaml" | fromYaml -}}
{{- $agent = merge $agent $defaults.agent -}}
{{- if .kubelet -}}
{{- $_ := set $agent "containers" "off" -}}
{{- range $name, $path := dict "kubelet" "/metrics" "kubelet-cadvisor" "/metrics/cadvisor" "kubelet-probes" "/metrics/probes" -}}
{{- $jobs = append $jobs (merge (dict "job_name" $name "metrics_path" $path "scrape_interval" $.Values.monitoring.interval) $defaults.kubelet) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $config := mergeOverwrite (dict "agent" $agent) (deepCopy (.Values.agent.config | default dict)) -}}
{{- with $jobs }}{{ $_ := set $config "scrape_configs" (concat ($config.scrape_configs | default list) .) }}{{ end -}}
{{- toYaml $config -}}
{{- end -}}

{{/* The volume with the configuration and the credentials of an agent. Arguments: the root context, the ConfigMap. */}}
{{- define "saturn.agentVolume" -}}
{{- $root := first . -}}
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ last . }}}
      # Until the key exists, samples stay in the spool.
      - secret: {name: {{ $root.Values.agent.keySecret | default (printf "%s-agent" (include "saturn.fullname" $root)) }}, optional: true, items: [{key: key, path: secret/key}]}
      {{- with $root.Values.agent.spoolKeySecret }}
      - secret: {name: {{ . }}, items: [{key: spool.key, path: secret/spool.key, mode: 0400}]}
      {{- end }}
      {{- with $root.Values.tls.secret }}
      - secret: {name: {{ . }}, items: [{key: ca.crt, path: secret/ca.crt}]}
      {{- end }}
{{- end -}}

{{/* The configuration of the scrapers. */}}
{{- define "saturn.scraperConfig" -}}
{{- $name := printf "%s-scraper" (include "saturn.fullname" .) }}
{{- $monitoring := .Values.monitoring }}
{{- /* The scrapers connect as the agents on the hosts do, and add the same labels. */}}
{{- $ofHosts := include "saturn.agentConfig" . | fromYaml }}
{{- $agent := pick $ofHosts.agent "endpoints" "tenant" "protocol" "labels" "bearer_token_file" "tls_config" "proxy_url" }}
{{- $group := dict "name" $name "peers" (list (printf "%s.%s.svc:9092" $name .Release.Namespace)) }}
{{- $agent = merge $agent (dict "instance" "${POD_NAME}" "host" (dict "profile" "off") "containers" "off" "pods" "off" "listen" ":9092" "group" $group) }}
{{- with $monitoring.monitors }}
{{- if .enabled }}
{{- $monitors := dict "selector" .selector "read_secrets" .readSecrets "read_files" .readFiles "probes" .probes "scrape_configs" .scrapeConfigs "events" true "trusted_namespaces" $monitoring.trustedNamespaces }}
{{- if $monitoring.namespaceTenantPrefix }}{{ $_ := set $monitors "namespace_label" "namespace" }}{{ end }}
{{- $_ := set $agent "monitors" $monitors }}
{{- end }}
{{- end }}
{{- with $monitoring.spool.size }}
{{- /* The pods have other names then, but the agents keep theirs. The spool gets two thirds of the volume. */}}
{{- $_ := set $agent "instance" (printf "%s-${POD_INDEX}" $name) }}
{{- $mebibytes := mul (regexFind "[0-9]+" .) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[MGT]i" .)) }}
{{- $_ := set $agent "spool" (dict "max_bytes" (printf "%dMiB" (div (mul $mebibytes 2) 3))) }}
{{- end }}
{{- if .Values.agent.spoolKeySecret }}
{{- $agent = merge $agent (dict "spool" (pick $ofHosts.agent.spool "encryption_key_file")) }}
{{- end }}
{{- $defaults := .Files.Get "files/scraping.yaml" | fromYaml }}
{{- $jobs := list }}
{{- range $key, $job := pick $defaults "apiServer" "kubeStateMetrics" }}
{{- if get $monitoring $key }}{{ $jobs = append $jobs $job }}{{ end }}
{{- end }}
{{- $global := dict "scrape_interval" $monitoring.interval "external_labels" (dig "global" "external_labels" dict $ofHosts) }}
{{- $settings := mergeOverwrite (dict "agent" $agent "global" $global) $defaults.scraper (deepCopy $monitoring.config) }}
{{- $_ := set $settings "scrape_configs" (concat $jobs ($settings.scrape_configs | default list) | default list) }}
{{- toYaml $settings -}}
{{- end -}}
