{{- $name := include "saturn.fullname" . }}
{{- if and .Values.zones (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail (printf "zones: true requires Kubernetes 1.35 or later, but the cluster runs %s. With zones: false, replicas are placed on different pods, which Kubernetes spreads across zones." .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.replicationFactor) }}
{{- fail (printf "replicas is %d, but replicationFactor is %d: replicas must be at least replicationFactor" (int .Values.replicas) (int .Values.replicationFactor)) }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $last := printf "%s-%d" $name (sub (int .spec.replicas) 1) }}
{{- if and (lt (int $.Values.replicas) (int .spec.replicas)) (not $.Values.drained) }}
{{- fail (printf "cannot reduce replicas from %d to %d before the removed nodes are drained. Drain each of them, starting with `kubectl exec %s-0 -- saturnctl ring drain %s --wait`. Then repeat the upgrade with --set drained=true, and finally run `saturnctl ring forget`." (int .spec.replicas) (int $.Values.replicas) $name $last) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
