{{- include "saturn.complete" . }}
{{- if .Values.server.enabled }}
{{- $name := include "saturn.fullname" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ if eq (include "saturn.clientComponent" .) "frontend" }}frontend{{ else }}client{{ end }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "saturn.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ include "saturn.clientComponent" . }}
  ports:
    - {name: http, port: {{ .Values.service.port }}, targetPort: http, appProtocol: {{ include "saturn.scheme" . }}}
    {{- range include "saturn.sourcePorts" . | fromYamlArray }}
    - {name: {{ lower .protocol }}-{{ .port }}, port: {{ .port }}, protocol: {{ .protocol }}}
    {{- end }}
---
# Headless service for peer discovery. It includes nodes that are not ready yet.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "saturn.selector" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - {name: http, port: 9090, targetPort: http, appProtocol: {{ include "saturn.scheme" . }}}
    - {name: grpc, port: 9095, targetPort: grpc}
    - {name: gossip, port: 7946, targetPort: gossip, protocol: UDP}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "saturn.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http, protocol: TCP}]
    {{- with include "saturn.sourcePorts" . | fromYamlArray }}
    - ports: {{ toJson . }}
    {{- end }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "saturn.selector" . | nindent 14 }}
      ports: [{port: grpc, protocol: TCP}, {port: gossip, protocol: UDP}]
{{- end }}
{{- if .Values.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
  {{- with .Values.ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - {secretName: {{ . }}, hosts: {{ toJson $.Values.ingress.hosts }}}
  {{- end }}
  rules:
    {{- range .Values.ingress.hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $name }}, port: {name: http}}}
    {{- end }}
{{- end }}
{{- if .Values.httpRoute.enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
spec:
  parentRefs: {{- toYaml .Values.httpRoute.parentRefs | nindent 4 }}
  {{- with .Values.httpRoute.hosts }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - backendRefs: [{name: {{ $name }}, port: {{ .Values.service.port }}}]
{{- end }}
{{- end }}
