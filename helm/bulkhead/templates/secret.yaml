{{- /* The values are generated once and then reused, so an upgrade does not change them. */ -}}
{{- $name := include (ternary "bulkhead.secret" "bulkhead.generatedSecret" (not .Values.existingSecret)) . }}
{{- if $name }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "gateway") | nindent 4 }}
type: Opaque
data:
  fleet-key: {{ get $old "fleet-key" | default (randAlphaNum 48 | b64enc) }}
  hash-key: {{ get $old "hash-key" | default (randAlphaNum 48 | b64enc) }}
  {{- if not .Values.existingSecret }}
  cluster-key: {{ get $old "cluster-key" | default (randAlphaNum 48 | b64enc) }}
  page-token: {{ get $old "page-token" | default (randAlphaNum 32 | b64enc) }}
  {{- if .Values.gateway.readToken }}
  read-token: {{ get $old "read-token" | default (randAlphaNum 32 | b64enc) }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if and (include "bulkhead.edgeSecret" .) (not .Values.collector.edgeSecret) }}
{{- $name := include "bulkhead.edgeSecret" . }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "gateway") | nindent 4 }}
type: Opaque
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace $name).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- /* The CA's key is not kept, so no other certificate can be issued. */}}
  {{- $ca := genCA $name 3650 }}
  {{- $host := include "bulkhead.replicasHost" . }}
  {{- $certificate := genSignedCert "bulkhead" nil (list $host) 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
