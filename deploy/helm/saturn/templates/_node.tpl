{{/* How a node learns its zone: from its pod's `label`, from the Kubernetes `api`, or as its `host` or `pod` name. */}}
{{- define "saturn.zoneSource" -}}
{{- if and .Values.zones (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) }}label
{{- else if or .Values.zones (eq .Values.topology "auto") }}api
{{- else }}{{ .Values.topology }}{{ end -}}
{{- end -}}

{{/* Identifies the pod template of the nodes. */}}
{{- define "saturn.templateChecksum" -}}
{{- include "saturn.pod" (list . "node" .Values.resources) | sha256sum -}}
{{- end -}}

{{- define "saturn.managesPods" -}}
{{- if and .Values.controller.enabled .Values.controller.managePods }}true{{ end -}}
{{- end -}}

{{/* Who restarts outdated pods: the `controller`, `kubernetes` or the `operator`. */}}
{{- define "saturn.restartedBy" -}}
{{- $strategy := .Values.updateStrategy -}}
{{- $partition := int ($strategy.rollingUpdate | default dict).partition -}}
{{- if or (eq ($strategy.type | default "") "OnDelete") (ge $partition (int .Values.replicas)) }}operator
{{- else if and (include "saturn.managesPods" .) (not $strategy.rollingUpdate) }}controller
{{- else }}kubernetes{{ end -}}
{{- end -}}

{{/* The pod of a node. Arguments: the root context, the component, its resources. */}}
{{- define "saturn.pod" -}}
{{- $root := index . 0 -}}{{- $component := index . 1 -}}{{- $resources := index . 2 -}}
{{- with $root -}}
{{- $isNode := eq $component "node" -}}
{{- $zone := $isNode | ternary (include "saturn.zoneSource" .) "pod" -}}
{{- $hasZoneFile := has $zone (list "api" "host") -}}
{{- $own := $isNode | ternary dict .Values.frontends -}}
metadata:
  labels:
    {{- include "saturn.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
    {{- with .Values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    checksum/config: {{ include "saturn.config" . | sha256sum }}
    {{- with .Values.sources }}
    checksum/sources: {{ toYaml . | sha256sum }}
    {{- end }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ include "saturn.serviceAccountName" . }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ add 60 .Values.shutdownDelaySeconds }}
  {{- include "saturn.podSpec" . | nindent 2 }}
  {{- with $own.nodeSelector | default .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $own.tolerations | default .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $own.affinity | default .Values.affinity }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
    {{- range .Values.topologySpreadConstraints }}
    {{- $labels := merge (dict "app.kubernetes.io/component" $component) (include "saturn.selector" $root | fromYaml) }}
    - {{ merge (deepCopy .) (hasKey . "labelSelector" | ternary dict (dict "labelSelector" (dict "matchLabels" $labels))) | toJson }}
    {{- else }}
    {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "saturn.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $component }}
    {{- end }}
    {{- end }}
  {{- if or $hasZoneFile .Values.initContainers }}
  initContainers:
    {{- if $hasZoneFile }}
    {{- $selector := list }}
    {{- range $key, $value := .Values.nodeSelector }}{{ $selector = append $selector (printf "%s=%v" $key $value) }}{{ end }}
    - name: zone
      {{- include "saturn.container" . | nindent 6 }}
      command: [/bin/saturnctl, kubernetes, zone, $(NODE_NAME), /etc/saturn/zone/zone]
      args:
        - --min-zones={{ if eq $zone "host" }}0{{ else if .Values.zones }}1{{ else }}{{ max 3 .Values.replicationFactor }}{{ end }}
        - --selector={{ join "," $selector }}
        - --state-file=/data/kubernetes-zone
        {{- if eq $zone "api" }}
        - --config-map={{ .Release.Namespace }}/{{ include "saturn.fullname" . }}-zones
        {{- end }}
      env:
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
      resources: {{- toYaml $resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: zone, mountPath: /etc/saturn/zone}
        {{- if eq $zone "api" }}
        - {name: kubernetes-api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}
        {{- end }}
    {{- end }}
    {{- with .Values.initContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
  containers:
    - name: saturn
      {{- include "saturn.container" . | nindent 6 }}
      args: [--config.file=/etc/saturn/config/saturn.yml{{ if eq $component "frontend" }}, --roles=frontend{{ end }}]
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if $hasZoneFile }}
        - {name: SATURN_NODE_ZONE_FILE, value: /etc/saturn/zone/zone}
        {{- else if eq $zone "label" }}
        - name: SATURN_NODE_ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- else }}
        - {name: SATURN_NODE_ZONE, value: $(POD_NAME)}
        {{- end }}
        {{- if ne $zone "pod" }}
        - name: SATURN_NODE_HOST
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- end }}
        - name: SATURN_CLUSTER_ADVERTISE
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        - {name: SATURN_LISTEN_IPV6, value: "true"}
        # saturnctl in this container uses these as well.
        - name: SATURN_CLUSTER_SECRET_FILE
          value: /etc/saturn/secret/cluster-secret
        - name: SATURN_ADDRESS
          value: {{ include "saturn.scheme" . }}://localhost:9090
        {{- if .Values.tls.secret }}
        - name: SATURN_CA_FILE
          value: /etc/saturn/tls/ca.crt
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.archive.credentialsSecret }}
      envFrom: [{secretRef: {name: {{ . }}}}]
      {{- end }}
      ports:
        - {name: http, containerPort: 9090}
        - {name: grpc, containerPort: 9095}
        - {name: gossip, containerPort: 7946, protocol: UDP}
      # A node responds while it replays its write-ahead log. A restart would only repeat the replay.
      startupProbe:
        httpGet: {path: /-/healthy, port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 2
        failureThreshold: 30
      livenessProbe:
        httpGet: {path: /-/healthy, port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 10
        timeoutSeconds: 10
        failureThreshold: 6
      # While a pod recovers lost data, no other pod is evicted.
      readinessProbe:
        httpGet: {path: "/-/ready?recovered=true", port: http, scheme: {{ include "saturn.scheme" . | upper }}}
        periodSeconds: 3
        timeoutSeconds: 3
        failureThreshold: 2
      resources: {{- toYaml $resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/saturn/config}
        - {name: web, mountPath: /etc/saturn/web}
        - {name: secret, mountPath: /etc/saturn/secret}
        {{- if $hasZoneFile }}
        - {name: zone, mountPath: /etc/saturn/zone, readOnly: true}
        {{- end }}
        {{- if .Values.tls.secret }}
        - {name: tls, mountPath: /etc/saturn/tls}
        {{- end }}
        {{- if .Values.storage.encryptionKeySecret }}
        - {name: storage-key, mountPath: /etc/saturn/storage}
        {{- end }}
        {{- if .Values.archive.keySecret }}
        - {name: archive, mountPath: /etc/saturn/archive}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - name: config
      configMap: {name: {{ include "saturn.fullname" . }}}
    - name: web
      secret: {secretName: {{ .Values.webConfigSecret | default (printf "%s-web" (include "saturn.fullname" .)) }}, defaultMode: 0440}
    - name: secret
      secret: {secretName: {{ include "saturn.secretName" . }}, defaultMode: 0440}
    {{- if .Values.tls.secret }}
    - name: tls
      secret: {secretName: {{ .Values.tls.secret }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.storage.encryptionKeySecret }}
    - name: storage-key
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
    {{- with .Values.archive.keySecret }}
    - name: archive
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
    {{- if $hasZoneFile }}
    - {name: zone, emptyDir: {}}
    {{- end }}
    {{- if eq $zone "api" }}
    # Only the init container gets the token.
    - name: kubernetes-api
      projected:
        sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt}
    {{- end }}
    {{- if not $isNode }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
{{- end -}}
