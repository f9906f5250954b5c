{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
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
{{- if not .Values.webConfigSecret }}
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
{{- end }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "saturn.serviceAccountName" . }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- end }}
