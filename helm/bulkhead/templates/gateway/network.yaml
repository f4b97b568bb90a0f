{{- if .Values.gateway.enabled }}
{{- $workload := dict "root" . "component" "gateway" }}
{{- $policy := .Values.gateway.networkPolicy }}
{{- $from := dict "producers" (include "bulkhead.producers" . | fromYamlArray) "viewers" $policy.viewers }}
{{- $collectors := dict "podSelector" (dict "matchLabels" (include "bulkhead.selector" (dict "root" . "component" "collector") | fromYaml)) }}
{{- $_ := set $from "collectors" (list $collectors) }}
{{- if and $policy.viewers (include "bulkhead.collectorsReport" .) }}
{{- $_ := set $from "viewers" (append $policy.viewers $collectors) }}
{{- end }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "bulkhead.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $workload | nindent 6 }}
  policyTypes: [ Ingress ]
  ingress:
    {{- $listeners := dict }}
    {{- range include "bulkhead.ports" $workload | fromYamlArray }}
    {{- $_ := set $listeners .for (append (get $listeners .for | default list) (dict "port" .name "protocol" .protocol)) }}
    {{- end }}
    {{- range $for, $ports := $listeners }}
    - ports:  {{- toYaml $ports | nindent 8 }}
      {{- if eq $for "members" }}
      from:
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $workload | nindent 14 }}
      {{- else }}
      {{- with get $from $for }}
      from:
        - podSelector:
            matchLabels:  {{- include "bulkhead.selector" $workload | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
{{- if and .Values.gateway.ingress.enabled (not (include "bulkhead.collidingIngress" .)) }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "bulkhead.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
  {{- with .Values.gateway.ingress.annotations }}
  annotations:  {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.gateway.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.gateway.ingress.tlsSecret }}
  tls: [ { hosts: [ {{ $.Values.gateway.ingress.host }} ], secretName: {{ . }} } ]
  {{- end }}
  rules:
    - host: {{ .Values.gateway.ingress.host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: { service: { name: {{ include "bulkhead.uiService" . }}, port: { name: http-metrics } } }
{{- end }}
{{- if (.Values.gateway.httpRoute).enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "bulkhead.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
spec:
  parentRefs:  {{- toYaml .Values.gateway.httpRoute.parentRefs | nindent 4 }}
  hostnames: [ {{ .Values.gateway.httpRoute.host | quote }} ]
  rules:
    - backendRefs: [ { name: {{ include "bulkhead.uiService" . }}, port: {{ include "bulkhead.port" .Values.gateway.config.http.listen }} } ]
{{- end }}
{{- end }}
