{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
{{- if gt (int .Values.frontends.replicas) 0 }}
{{- $name := printf "%s-frontend" (include "saturn.fullname" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  {{- if not .Values.frontends.autoscaling.enabled }}
  replicas: {{ .Values.frontends.replicas }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
      app.kubernetes.io/component: frontend
  template:
    {{- include "saturn.pod" (list . "frontend" .Values.frontends.resources) | nindent 4 }}
{{- if .Values.frontends.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ .Values.frontends.replicas }}
  maxReplicas: {{ .Values.frontends.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ .Values.frontends.autoscaling.targetCPUUtilizationPercentage }}}
{{- end }}
{{- end }}
{{- end }}
