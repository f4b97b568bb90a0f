{{- if .Values.collector.enabled }}
{{- $name := include "bulkhead.collector.fullname" . }}
{{- $part := dict "root" . "component" "collector" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
data:
  10-chart.yaml: | {{- include "bulkhead.config" $part | nindent 4 }}
{{- if .Values.collector.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "bulkhead.collector.serviceAccount" . }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
  {{- with .Values.collector.serviceAccount.annotations }}
  annotations:  {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if .Values.collector.rbac.create }}
---
# It requests the pods of its own node only; rights cannot be narrowed that far.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s:%s" .Release.Namespace $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
rules:
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list, watch ] }
  {{- with .Values.collector.rbac.extraRules }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ printf "%s:%s" .Release.Namespace $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ printf "%s:%s" .Release.Namespace $name | quote }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "bulkhead.collector.serviceAccount" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
{{- $intake := include "bulkhead.ports" $part | fromYamlArray | rest }}
{{- if $intake }}
---
# Each sender reaches the collector of its own node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
spec:
  internalTrafficPolicy: Local
  selector:  {{- include "bulkhead.selector" $part | nindent 4 }}
  ports:
    {{- range $intake }}
    {{ include "bulkhead.servicePort" . }}
    {{- end }}
{{- end }}
{{- if .Values.collector.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
spec:
  podSelector:
    matchLabels:  {{- include "bulkhead.selector" $part | nindent 6 }}
  policyTypes: [ Ingress ]
  ingress:
    - ports: [ { port: http-metrics, protocol: TCP } ]
      {{- with .Values.collector.networkPolicy.viewers }}
      from:  {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if $intake }}
    - ports:
        {{- range $intake }}
        - { port: {{ .name }}, protocol: {{ .protocol }} }
        {{- end }}
      {{- with .Values.collector.networkPolicy.producers }}
      from:  {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
