{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
{{- $name := printf "%s-prepare" (include "saturn.fullname" .) }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
data: {{- include "saturn.releaseData" . | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- with (get (include "saturn.releaseFiles" . | fromJson) "release.yml" | fromYaml).secrets }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ keys . | sortAlpha | toJson }}, verbs: [patch]}
  {{- end }}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "saturn.fullname" . }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch]}
  {{- if include "saturn.managesPods" . }}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "saturn.fullname" . }}], verbs: [delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
# Validates the values, creates missing Secrets, and drains the nodes that the release removes.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "saturn.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "saturn.labels" . | nindent 8 }}
        app.kubernetes.io/component: prepare
        # A sidecar would keep the Job from ending.
        sidecar.istio.io/inject: "false"
      annotations: {linkerd.io/inject: disabled}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      {{- include "saturn.podSpec" . | nindent 6 }}
      {{- include "saturn.placement" . | nindent 6 }}
      containers:
        - name: prepare
          {{- include "saturn.container" . | nindent 10 }}
          command: [/bin/saturnctl, kubernetes, prepare, /etc/saturn/release/release.yml]
          env:
            {{- include "saturn.clientEnv" . | nindent 12 }}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: POD_INDEX, value: "0"}
            {{- with .Values.agent.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: credentials, mountPath: /etc/saturn/credentials}
            - {name: release, mountPath: /etc/saturn/release}
      volumes:
        {{- include "saturn.clientVolume" . | nindent 8 }}
        {{- include "saturn.releaseVolume" (list . $name true) | nindent 8 }}
{{- end }}
