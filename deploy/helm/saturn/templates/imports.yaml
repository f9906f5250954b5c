{{- include "saturn.complete" . }}
{{- define "saturn.importSpec" -}}
{{- $root := index . 0 -}}{{- $name := index . 1 -}}{{- $import := index . 2 -}}
{{- $parts := int ($import.parts | default 1) -}}
completionMode: Indexed
completions: {{ $parts }}
parallelism: {{ $parts }}
{{- /* A part that fails must not stop the others, and an evicted one simply resumes. */}}
backoffLimitPerIndex: 6
podFailurePolicy:
  rules:
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
    - {action: FailIndex, onPodConditions: [], onExitCodes: {containerName: import, operator: In, values: [2]}}
template:
  metadata:
    labels:
      {{- include "saturn.labels" $root | nindent 6 }}
      app.kubernetes.io/component: import
  spec:
    restartPolicy: Never
    automountServiceAccountToken: false
    {{- with $import.serviceAccountName }}
    serviceAccountName: {{ . | quote }}
    {{- end }}
    {{- include "saturn.podSpec" $root | nindent 4 }}
    {{- include "saturn.placement" $root | nindent 4 }}
    containers:
      - name: import
        {{- include "saturn.container" $root | nindent 8 }}
        command: [/bin/saturnctl, import]
        args:
          {{- range $import.args }}
          - {{ . | quote }}
          {{- end }}
          - --name={{ $name }}
          - --parts={{ $parts }}
          - --part=$(JOB_COMPLETION_INDEX)
        env:
          {{- include "saturn.clientEnv" $root | nindent 10 }}
          {{- range $import.env }}
          - {{ toJson . }}
          {{- end }}
        resources: {{ toJson ($import.resources | default (fromYaml "{requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 1Gi}}")) }}
        volumeMounts:
          - {name: credentials, mountPath: /etc/saturn/credentials}
          - {name: tmp, mountPath: /tmp}
          {{- range $import.volumeMounts }}
          - {{ toJson . }}
          {{- end }}
    volumes:
      {{- include "saturn.clientVolume" $root | nindent 6 }}
      - {name: tmp, emptyDir: {}}
      {{- range $import.volumes }}
      - {{ toJson . }}
      {{- end }}
{{- end }}
{{- range $name, $import := .Values.imports }}
{{- if $import }}
{{- if not $.Values.server.enabled }}{{ fail "imports need server.enabled" }}{{ end }}
{{- $spec := include "saturn.importSpec" (list $ $name $import) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job cannot be changed, so another one replaces it. */}}
  name: {{ printf "%s-import-%s" (include "saturn.fullname" $) $name | trunc 50 | trimSuffix "-" }}-{{ sha256sum $spec | trunc 8 }}
  labels:
    {{- include "saturn.labels" $ | nindent 4 }}
    app.kubernetes.io/component: import
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
