{{/* Completes the values in place. Each template includes this first. */}}
{{- define "saturn.complete" -}}
{{- include "saturn.fill" (list .Values (.Files.Get "files/added-values.yaml" | fromYaml)) -}}
{{- if .Values.monitoring.enabled }}{{ $_ := set .Values.agent "enabled" true }}{{ end -}}
{{- $spool := .Values.monitoring.spool -}}
{{- if eq $spool.size "auto" -}}
{{- /* A cluster that runs only agents may have no storage class. */ -}}
{{- $_ := set $spool "size" (.Values.server.enabled | ternary "2Gi" "") -}}
{{- $_ := set $spool "class" ($spool.class | default .Values.storage.class) -}}
{{- end -}}
{{- if and .Values.serviceMonitor.enabled (not .Values.serviceMonitor.apiKey) .Values.server.enabled .Values.controller.enabled -}}
{{- $keys := merge dict .Values.keys (dict "service-monitor" (dict "scopes" (list "metrics"))) -}}
{{- $key := get $keys "service-monitor" -}}
{{- $secret := $key.existingSecret | default (printf "%s-key-service-monitor" (include "saturn.fullname" .)) -}}
{{- $_ := set .Values "keys" $keys -}}
{{- $_ := set .Values.serviceMonitor "apiKey" (dict "name" $secret "key" ($key.existingSecretKey | default "key")) -}}
{{- end -}}
{{- with .Values.preset -}}
{{- $preset := get ($.Files.Get "files/presets.yaml" | fromYaml) . -}}
{{- if eq (toJson $.Values.resources) `{"limits":{"memory":"4Gi"},"requests":{"cpu":"500m","memory":"2Gi"}}` }}{{ $_ := set $.Values "resources" $preset.resources }}{{ end -}}
{{- /* With --reuse-values, the size is the default of an earlier chart. */ -}}
{{- if has $.Values.storage.size (list "" "50Gi") }}{{ $_ := set $.Values.storage "size" $preset.size }}{{ end -}}
{{- end -}}
{{- if not .Values.storage.size -}}
{{- $_ := set .Values.storage "isDefault" true -}}
{{- $_ := set .Values.storage "size" (.Files.Get "files/presets.yaml" | fromYaml).medium.size -}}
{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "saturn.fullname" .)) -}}
{{- $_ := set $.Values.storage "size" .spec.resources.requests.storage -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Adds the missing keys of a map. Users remove keys from Kubernetes structures on purpose, so those stay as they are. */}}
{{- define "saturn.fill" -}}
{{- $values := first . -}}
{{- range $key, $default := last . -}}
{{- if kindIs "invalid" (index $values $key) -}}
{{- $_ := set $values $key $default -}}
{{- else if and (kindIs "map" $default) (not (has $key (list "podSecurityContext" "securityContext" "updateStrategy" "resources"))) -}}
{{- include "saturn.fill" (list (get $values $key) $default) -}}
{{- end -}}
{{- end -}}
{{- end -}}
