{{- include "saturn.complete" . }}
{{- if and .Values.server.enabled (eq (include "saturn.zoneSource" .) "api") }}
{{- $name := printf "%s-zones" (include "saturn.fullname" .) }}
{{ include "saturn.clusterRole" (list . (include "saturn.serviceAccountName" .) (list (dict "apiGroups" (list "") "resources" (list "nodes") "verbs" (list "list")))) }}
---
# The first pod that gets a zone records that here, for the pods with new volumes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "saturn.serviceAccountName" . }}, namespace: {{ .Release.Namespace }}}
{{- end }}
