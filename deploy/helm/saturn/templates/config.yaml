{{- $name := include "saturn.fullname" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
data:
  saturn.yml: |
    {{- include "saturn.config" . | nindent 4 }}
  {{- with .Values.sources }}
  sources.yml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-web
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
# The nodes reload changes within two minutes, without a restart.
stringData:
  web.yml: |
    {{- include "saturn.webConfig" . | nindent 4 }}
{{- if not .Values.secret.existing }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "saturn.secretName" . }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
  annotations:
    # The volumes are retained too, and are unusable without this secret.
    helm.sh/resource-policy: keep
data:
  {{- $known := lookup "v1" "Secret" .Release.Namespace (include "saturn.secretName" .) }}
  cluster-secret: {{ dig "data" "cluster-secret" (randAlphaNum 43 | b64enc) (default dict $known) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
