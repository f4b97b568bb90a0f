{{- /* The load test, which sends only to the release's own Service. */ -}}
{{- if (.Values.loadTest).enabled }}
{{- $values := .Values.loadTest }}
{{- $fullname := include "bulkhead.fullname" . }}
{{- $job := dict "root" . "component" "load-test" }}
{{- $gateway := dict "root" . "component" "gateway" "nodesOnly" true }}
{{- $config := include "bulkhead.config" $gateway | fromYaml }}
{{- $otlp := ($config.receive).otlp | default dict }}
{{- $grpcPort := include "bulkhead.port" $otlp.grpc }}
{{- if or (not .Values.gateway.enabled) (not $grpcPort) (kindIs "map" $otlp.tls) (kindIs "map" $otlp.auth) }}
{{- fail "loadTest needs replicas that receive OTLP over gRPC without TLS and authentication: test a release whose gateway.config.receive.otlp has `grpc`, `auth: none` and no `tls`" }}
{{- end }}
{{- if kindIs "map" $config.http.tls }}
{{- fail "loadTest reads the replicas' metrics over plain HTTP: test a release without gateway.config.http.tls" }}
{{- end }}
{{- $rates := list }}
{{- range $values.rates }}
{{- $rates = append $rates (ternary . (int64 .) (kindIs "string" .)) }}
{{- end }}
{{- $seconds := $values.seconds | int }}
{{- $senders := $values.senders | int }}
{{- $pods := div (add $senders 7) 8 }}
{{- $name := printf "%s-load-test" $fullname }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $job | nindent 4 }}
spec:
  backoffLimit: 0
  completionMode: Indexed
  completions: {{ $pods }}
  parallelism: {{ $pods }}
  # After each step, its backlog gets as long again.
  activeDeadlineSeconds: {{ add 600 (mul (len $rates) (add 60 (mul 2 $seconds))) }}
  template:
    metadata:
      labels:  {{- include "bulkhead.labels" $job | nindent 8 }}
    spec:
      restartPolicy: Never
      # As the first process of its container, loadgen ignores SIGTERM, and would keep sending.
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "bulkhead.placement" $gateway | trim }}{{ . | nindent 6 }}{{ end }}
      containers:
        - name: loadgen
          image: {{ include "bulkhead.image" (dict "root" . "image" "loadgen") }}
          imagePullPolicy: {{ .Values.images.loadgen.pullPolicy }}
          args:
            - in-cluster
            - --service={{ include "bulkhead.service" . }}:{{ $grpcPort }}
            - --replicas={{ $fullname }}-cluster:{{ include "bulkhead.port" $config.http.listen }}
            - --rates={{ join "," $rates }}
            - --seconds={{ $seconds }}
            - --senders={{ $senders }}
            - --pods={{ $pods }}
            - --first-pod={{ $name }}:4400
            - --index=$(INDEX)
            {{- with $values.destination }}
            - {{ printf "--destination=%s" . | quote }}
            {{- end }}
          env:
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: INDEX, valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-completion-index']" } } }
          resources: {{ $values.resources | toJson }}
          securityContext:  {{- include "bulkhead.securityContext" $gateway | nindent 12 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $job | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    batch.kubernetes.io/job-completion-index: "0"
    {{- include "bulkhead.selector" $job | nindent 4 }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $fullname | trunc 45 | trimSuffix "-" }}-load-test-senders
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $job | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $job | nindent 6 }}
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $job | nindent 14 }}
{{- /* Without the replicas' own policy, this one would shut out every other sender. */}}
{{- if .Values.gateway.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $job | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $gateway | nindent 6 }}
  policyTypes: [ Ingress ]
  ingress:
    - ports: [ { port: otlp-grpc, protocol: TCP }, { port: http-metrics, protocol: TCP } ]
      from:
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $job | nindent 14 }}
{{- end }}
{{- if (.Values.egress).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $fullname | trunc 46 | trimSuffix "-" }}-load-test-egress
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $job | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $job | nindent 6 }}
  policyTypes: [ Egress ]
  egress:
    - ports: [ { port: 53, protocol: UDP }, { port: 53, protocol: TCP } ]
    - to:
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $gateway | nindent 14 }}
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $job | nindent 14 }}
{{- end }}
{{- end }}
