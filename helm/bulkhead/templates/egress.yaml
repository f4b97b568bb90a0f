{{- range $component := list "gateway" "collector" }}
{{- if and ($.Values.egress).enabled (index $.Values $component).enabled }}
{{- $workload := dict "root" $ "component" $component }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "bulkhead.fullname" $ | trunc 46 | trimSuffix "-" }}-{{ $component }}-egress
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $workload | nindent 6 }}
  policyTypes: [ Egress ]
  egress:
    {{- range include "bulkhead.egress" $workload | fromYamlArray | uniq }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
