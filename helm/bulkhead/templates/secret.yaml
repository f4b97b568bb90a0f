{{- /* The values are generated once and then reused, so an upgrade does not change them. */ -}}
{{- if and (not .Values.existingSecret) (include "bulkhead.secret" .) }}
{{- $name := include "bulkhead.secret" . }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "gateway") | nindent 4 }}
type: Opaque
data:
  cluster-key: {{ get $old "cluster-key" | default (randAlphaNum 48 | b64enc) }}
  page-token: {{ get $old "page-token" | default (randAlphaNum 32 | b64enc) }}
{{- end }}
