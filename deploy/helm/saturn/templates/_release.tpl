{{/* The files of the hook and the controller, as JSON by path. `saturnctl apply` reads those below `values/`. */}}
{{- define "saturn.releaseFiles" -}}
{{- $name := include "saturn.fullname" . -}}
{{- $files := dict "saturn.yml" (include "saturn.config" .) -}}
{{- $checks := dict "config" (list "/bin/saturn" "--config.file=/etc/saturn/release/saturn.yml" "check") -}}
{{- /* The hook does not see the settings in the nodes' environment, which may resolve a conflict. */ -}}
{{- if not (contains "SATURN_" (toJson .Values.extraEnv)) }}{{ $_ := set $checks "config" (append $checks.config "--conflicts") }}{{ end -}}
{{- if not .Values.webConfigSecret -}}
{{- $_ := set $files "web.yml" (include "saturn.webConfig" .) -}}
{{- $_ := set $checks "webConfig" (list "/bin/saturn" "--web.config.file=/etc/saturn/release/web.yml" "check" "--files") -}}
{{- end -}}
{{- with .Values.sources -}}
{{- $_ := set $files "sources.yml" (toYaml .) -}}
{{- $_ := set $checks "sources" (list "/bin/saturn" "--sources.file=/etc/saturn/release/sources.yml" "check" "--files") -}}
{{- end -}}
{{- if .Values.monitoring.enabled -}}
{{- $_ := set $files "scraper.yml" (include "saturn.scraperConfig" .) -}}
{{- $_ := set $checks "monitoring.config" (list "/bin/saturn-agent" "--config.file=/etc/saturn/release/scraper.yml" "check") -}}
{{- end -}}
{{- $secrets := dict -}}
{{- if not .Values.secret.existing }}{{ $_ := set $secrets (include "saturn.secretName" .) (dict "entries" (list "cluster-secret") "isApiKey" false) }}{{ end -}}
{{- $keys := dict -}}
{{- range $key, $values := .Values.keys -}}
{{- $_ := set $keys $key (merge (dict "file" (printf "keys/%s" $key) "all_tenants" ($values.allTenants | default false)) (pick $values "scopes" "tenants" "selectors" "expires" "settings" "overlap")) -}}
{{- with $values.tenantLabel }}{{ $_ := set (get $keys $key) "tenant_label" . }}{{ end -}}
{{- with $values.tenantPrefix }}{{ $_ := set (get $keys $key) "tenant_prefix" . }}{{ end -}}
{{- if not $values.existingSecret }}{{ $_ := set $secrets (printf "%s-key-%s" $name $key) (dict "entries" (list "key") "isApiKey" true) }}{{ end -}}
{{- end -}}
{{- $agentTenant := dig "agent" "tenant" .Values.agent.tenant (.Values.agent.config | default dict) -}}
{{- $prefix := .Values.monitoring.enabled | ternary .Values.monitoring.namespaceTenantPrefix "" -}}
{{- $release := dict "namespace" .Release.Namespace "name" $name "replicas" (int .Values.replicas) "shards" (int .Values.shards) "drained" .Values.drained
      "storageSize" .Values.storage.size "storageClass" (.Values.storage.class | default "") "declarations" "/etc/saturn/release/values" "prune" .Values.controller.prune
      "checks" $checks "secrets" $secrets "labels" (merge (include "saturn.selector" . | fromYaml) .Values.commonLabels) -}}
{{- $_ := set $release "managesPods" (not (empty (include "saturn.managesPods" .))) -}}
{{- if .Values.storage.isDefault }}{{ $_ := set $release "keepsVolumeSizes" true }}{{ end -}}
{{- $_ := set $release "templateChecksum" (include "saturn.templateChecksum" .) -}}
{{- $_ := set $release "isRolledByKubernetes" (eq (include "saturn.restartedBy" .) "kubernetes") -}}
{{- if eq (include "saturn.restartedBy" .) "controller" -}}
{{- $budget := toString $.Values.podDisruptionBudget.maxUnavailable -}}
{{- if hasSuffix "%" $budget }}{{ $budget = div (add 99 (mul (trimSuffix "%" $budget) $.Values.replicas)) 100 }}{{ end -}}
{{- $_ := set $release "restarts" (dict "unavailableMax" (int $budget) "podsPerStep" (int $.Values.controller.podsPerStep | default nil)) -}}
{{- end -}}
{{- /* This variable confines an agent's service discovery to its host. */ -}}
{{- $_ := set $release "hiddenVariables" (dict "monitoring.config" (list "NODE_NAME")) -}}
{{- if .Values.agent.enabled -}}
{{- $_ := set $release "agentTenant" $agentTenant -}}
{{- $_ := set $files "agent.yml" (include "saturn.agentConfig" .) -}}
{{- $_ := set $checks "agent.config" (list "/bin/saturn-agent" "--config.file=/etc/saturn/release/agent.yml" "check") -}}
{{- end -}}
{{- if include "saturn.generatesAgentKey" . -}}
{{- /* A Secret that the operator has created lacks the second entry, so its key keeps its scopes and tenant. */ -}}
{{- $_ := set $secrets (printf "%s-agent" $name) (dict "entries" (list "key" "generated-key") "isApiKey" true) -}}
{{- $_ := set $keys "Kubernetes agent" (dict "file" "keys/_agent" "scopes" (list "write") "tenants" (list $agentTenant) "optional" true) -}}
{{- with $prefix }}{{ $_ := merge (get $keys "Kubernetes agent") (dict "tenant_label" "namespace" "tenant_prefix" .) }}{{ end -}}
{{- end -}}
{{- $tenants := dict -}}
{{- range $tenant, $values := .Values.tenants -}}
{{- $_ := set $tenants $tenant (include "saturn.tenantSettings" $values | fromJson) -}}
{{- $folder := printf "values/tenants/%s" $tenant -}}
{{- range $namespace, $groups := $values.rules -}}
{{- $_ := set $files (printf "%s/rules/_%s.yml" $folder (urlquery $namespace)) (toYaml (dict "namespace" $namespace "groups" $groups)) -}}
{{- end -}}
{{- with $values.alertmanager }}{{ $_ := set $files (printf "%s/alertmanager.yml" $folder) (kindIs "string" . | ternary . (toYaml .)) }}{{ end -}}
{{- range $slo, $definition := $values.slos -}}
{{- $_ := set $files (printf "%s/slos/%s.yml" $folder $slo) (kindIs "string" $definition | ternary $definition (toYaml $definition)) -}}
{{- end -}}
{{- with $values.links }}{{ $_ := set $files (printf "%s/links.yml" $folder) (toYaml (dict "links" .)) }}{{ end -}}
{{- range $dashboard, $json := $values.dashboards -}}
{{- $_ := set $files (printf "%s/dashboards/%s.json" $folder $dashboard) (kindIs "string" $json | ternary $json (toJson $json)) -}}
{{- end -}}
{{- end -}}
{{- with .Values.monitoring -}}
{{- if and .enabled .alerts -}}
{{- range list "kubernetes" "hosts" -}}
{{- $rules := $.Files.Get (printf "files/%s.yaml" .) | replace "docs/alerts.md" $.Values.prometheusRule.runbookUrl -}}
{{- if $prefix -}}
{{- $parsed := fromYaml $rules -}}
{{- range $parsed.groups }}{{ $_ := set . "source_tenants" (list $agentTenant (printf "~%s*" $prefix)) }}{{ $_ := set . "merge_tenants" true }}{{ end -}}
{{- $rules = toYaml $parsed -}}
{{- end -}}
{{- $_ := set $files (printf "values/tenants/%s/saturn-%s.yml" $agentTenant .) $rules -}}
{{- end -}}
{{- end -}}
{{- if and .enabled .rules.enabled }}{{ $_ := set $release "ruleSync" (dict "selector" .rules.selector "tenant" $agentTenant "namespaceTenants" .rules.namespaceTenants) }}{{ end -}}
{{- if and .enabled .rules.enabled .rules.groupDefaults }}{{ $_ := set $release.ruleSync "groupDefaults" .rules.groupDefaults }}{{ end -}}
{{- if and .enabled .dashboards.enabled }}{{ $_ := set $release "dashboardSync" (dict "selector" .dashboards.selector "tenant" $agentTenant "namespaceTenants" .rules.namespaceTenants) }}{{ end -}}
{{- if .enabled }}{{ $_ := set $release "alertmanagerSync" (dict "selector" .alertmanagerConfigs.selector "tenant" $agentTenant "namespaceTenants" .rules.namespaceTenants) }}{{ end -}}
{{- if and .enabled .alertmanagerConfigs.enabled }}{{ $_ := set $release "usesAlertmanagerConfigs" true }}{{ end -}}
{{- range $namespace, $tenant := .rules.namespaceTenants -}}
{{- if and $prefix (not (has $tenant (list $agentTenant (print $prefix $namespace)))) -}}
{{- fail (printf "monitoring.rules.namespaceTenants sends the rules of %s to the tenant %s, but namespaceTenantPrefix sends its series to %s%s: remove the entry" $namespace $tenant $prefix $namespace) -}}
{{- end -}}
{{- end -}}
{{- if $prefix }}{{ $_ := set $release "tenantPerNamespace" (dict "prefix" $prefix "trustedNamespaces" .trustedNamespaces) }}{{ end -}}
{{- end -}}
{{- $factor := dig "cluster" "replication_factor" .Values.replicationFactor (.Values.config | default dict) -}}
{{- $_ := set $files "values/cluster.yml" (toYaml (dict "replication_factor" (int $factor) "defaults" (include "saturn.tenantSettings" .Values.tenantDefaults | fromJson) "tenants" $tenants "keys" $keys)) -}}
{{- $_ := set $files "release.yml" (toYaml $release) -}}
{{- toJson $files -}}
{{- end -}}

{{/* The values of a tenant that go into the cluster settings file, as JSON. */}}
{{- define "saturn.tenantSettings" -}}
{{- $values := . -}}
{{- $settings := pick $values "settings" "ingest" -}}
{{- range list "blockedQueries" "ruleSources" "agentConfigs" -}}
{{- if get $values . }}{{ $_ := set $settings (snakecase .) (get $values .) }}{{ end -}}
{{- end -}}
{{- toJson $settings -}}
{{- end -}}

{{- define "saturn.generatesAgentKey" -}}
{{- if and .Values.agent.enabled .Values.controller.enabled (not .Values.agent.keySecret) }}true{{ end -}}
{{- end -}}

{{/* The entries of a Secret with these files. Its keys cannot be paths. */}}
{{- define "saturn.releaseData" -}}
{{- $data := dict -}}
{{- range $path, $text := include "saturn.releaseFiles" . | fromJson }}{{ $_ := set $data (sha1sum $path) (b64enc $text) }}{{ end -}}
{{- toYaml $data -}}
{{- end -}}

{{/* The volume with these files, and with the Secrets that they refer to. Arguments: the root context, the Secret, whether it is for the hook. */}}
{{- define "saturn.releaseVolume" -}}
{{- $secret := index . 1 -}}{{- $isHook := index . 2 -}}
{{- with index . 0 -}}
{{- $name := include "saturn.fullname" . -}}
- name: release
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ $secret }}
          items:
            {{- range $path, $_ := include "saturn.releaseFiles" . | fromJson }}
            - {key: {{ sha1sum $path | quote }}, path: {{ quote $path }}}
            {{- end }}
      {{- range $tenant, $values := .Values.tenants }}
      {{- with $values.alertmanagerSecret }}
      - secret: {name: {{ . }}, optional: {{ $isHook }}, items: [{key: alertmanager.yaml, path: {{ printf "values/tenants/%s/alertmanager.yml" $tenant | quote }}}]}
      {{- end }}
      {{- end }}
      {{- if not $isHook }}
      {{- range $key, $values := .Values.keys }}
      - secret: {name: {{ $values.existingSecret | default (printf "%s-key-%s" $name $key) }}, items: [{key: {{ $values.existingSecretKey | default "key" }}, path: values/keys/{{ $key }}}]}
      {{- end }}
      {{- if include "saturn.generatesAgentKey" . }}
      - secret: {name: {{ $name }}-agent, optional: true, items: [{key: generated-key, path: values/keys/_agent}]}
      {{- end }}
      {{- end }}
{{- end -}}
{{- end -}}
