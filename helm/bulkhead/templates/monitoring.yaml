{{- $labels := include "bulkhead.labels" (dict "root" . "component" "monitoring") }}
{{- $name := include "bulkhead.fullname" . }}
{{- if and .Values.monitoring.enabled .Values.gateway.enabled }}
apiVersion: {{ .Values.monitoring.apiGroup | default "monitoring.coreos.com" }}/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:  {{- include "bulkhead.selector" (dict "root" . "component" "gateway") | nindent 6 }}
  endpoints:
    # Only one Service has a port of this name, so no replica is scraped twice.
    {{- include "bulkhead.monitorEndpoint" (dict "root" . "component" "gateway") | nindent 4 }}
{{- end }}
{{- if and .Values.monitoring.enabled .Values.collector.enabled }}
---
apiVersion: {{ .Values.monitoring.apiGroup | default "monitoring.coreos.com" }}/v1
kind: PodMonitor
metadata:
  name: {{ include "bulkhead.collector.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:  {{- include "bulkhead.selector" (dict "root" . "component" "collector") | nindent 6 }}
  podMetricsEndpoints:
    {{- include "bulkhead.monitorEndpoint" (dict "root" . "component" "collector") | nindent 4 }}
{{- end }}
{{- if include "bulkhead.installs" (list . "rules") }}
{{- range $path, $bytes := .Files.Glob "files/rules/*.yaml" }}
{{- if or $.Values.rules.incidents (ne (base $path) "incidents.yaml") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}-{{ base $path | trimSuffix ".yaml" }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
    {{- with include "bulkhead.ruleLabels" $ }}{{ nindent 4 . }}{{ end }}
spec:  {{- toString $bytes | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "bulkhead.installs" (list . "dashboards") }}
{{- range $path, $bytes := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
    {{- with $.Values.dashboards.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{ base $path }}: {{ toString $bytes | quote }}
{{- end }}
{{- end }}
