{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
{{- $name := include "saturn.fullname" . }}
{{- $isControlled := eq (include "saturn.restartedBy" .) "controller" }}
{{- if lt (int .Values.replicas) (int .Values.replicationFactor) }}
{{- fail (printf "replicas is %d, but replicationFactor is %d: replicas must be at least replicationFactor" (int .Values.replicas) (int .Values.replicationFactor)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
  annotations:
    checksum/template: {{ include "saturn.templateChecksum" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  {{- if $isControlled }}
  # Kubernetes restarts no pod below the partition: the controller does. OnDelete would break `kubectl rollout status`.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 100000}}
  {{- else }}
  updateStrategy: {{ toJson .Values.updateStrategy }}
  {{- end }}
  # A node reports ready before it has caught up with the latest writes.
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.storage.whenDeleted }}
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  template:
    {{- include "saturn.pod" (list . "node" .Values.resources) | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
{{- if $isControlled }}
    matchExpressions: [{key: saturn/disruption, operator: DoesNotExist}]
---
# The controller moves pods into this budget while a shard cannot do without them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-quorum
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
      saturn/disruption: blocked
{{- end }}
{{- end }}
{{- end }}
