{{- if .Values.gateway.enabled }}
{{- $part := dict "root" . "component" "gateway" }}
{{- $ports := include "bulkhead.gateway.ports" . | fromYamlArray }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "bulkhead.service" . }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
  {{- with .Values.gateway.service.annotations }}
  annotations:  {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.gateway.service.type }}
  selector:  {{- include "bulkhead.selector" $part | nindent 4 }}
  ports:
    {{- range $ports }}
    {{- if ne .for "members" }}
    - { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}, protocol: {{ .protocol }}{{ with .app }}, appProtocol: {{ . }}{{ end }} }
    {{- end }}
    {{- end }}
---
# How replicas find each other, before they are ready: each address separately.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "bulkhead.fullname" . }}-cluster
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:  {{- include "bulkhead.selector" $part | nindent 4 }}
  {{- /* An edge picks one of several addresses and stays with it, which a virtual address would hide. */ -}}
  {{- $direct := list }}
  {{- range $ports }}
  {{- if or (eq .for "members") (eq .name "edge") }}{{ $direct = append $direct . }}{{ end }}
  {{- end }}
  {{- with $direct }}
  ports:
    {{- range . }}
    - { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}, protocol: {{ .protocol }} }
    {{- end }}
  {{- end }}
{{- end }}
