{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "saturn.fullname" . }}-test
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "saturn.podSpec" . | nindent 2 }}
  containers:
    - name: doctor
      {{- include "saturn.container" . | nindent 6 }}
      command: [/bin/saturnctl, doctor]
      env: {{- include "saturn.clientEnv" . | nindent 8 }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 128Mi}
      volumeMounts: [{name: credentials, mountPath: /etc/saturn/credentials}]
  volumes: {{- include "saturn.clientVolume" . | nindent 4 }}
{{- end }}
