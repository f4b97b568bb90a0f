{{- if .Values.gateway.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "bulkhead.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "gateway") | nindent 4 }}
data:
  10-chart.yaml: | {{- include "bulkhead.config" (dict "root" . "component" "gateway") | nindent 4 }}
{{- end }}
