{{- if .Values.gateway.enabled }}
{{- $name := include "bulkhead.fullname" . }}
{{- $part := dict "root" . "component" "gateway" }}
{{- $config := include "bulkhead.config" $part | fromYaml }}
{{- $ours := and (hasKey $config "kubernetes") (ne (toString (dig "kubernetes" "api" "auto" $config)) "off") }}
{{- /* What another ConfigMap adds cannot be seen here: then every right is given that a gateway can use. */ -}}
{{- $all := ne .Values.gateway.existingConfigMap "" }}
{{- $monitors := or $all (hasKey ($config.scrape | default dict) "servicemonitors") }}
{{- $subject := printf "{ kind: ServiceAccount, name: %s, namespace: %s }" (include "bulkhead.gateway.serviceAccount" .) .Release.Namespace }}
{{- if .Values.gateway.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "bulkhead.gateway.serviceAccount" . }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
  {{- with .Values.gateway.serviceAccount.annotations }}
  annotations:  {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- if .Values.gateway.rbac.create }}
{{- if or $ours $all .Values.gateway.rbac.extraRules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s:%s" .Release.Namespace $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
rules:
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list, watch ] }
  {{- if $monitors }}
  # A monitor may request labels of nodes (attachMetadata.node).
  - { apiGroups: [ "" ], resources: [ services, nodes ], verbs: [ list, watch ] }
  - { apiGroups: [ discovery.k8s.io ], resources: [ endpointslices ], verbs: [ list, watch ] }
  - { apiGroups: [ monitoring.coreos.com ], resources: [ servicemonitors, podmonitors ], verbs: [ list, watch ] }
  {{- end }}
  {{- with .Values.gateway.rbac.extraRules }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ printf "%s:%s" .Release.Namespace $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ printf "%s:%s" .Release.Namespace $name | quote }} }
subjects: [ {{ $subject }} ]
{{- end }}
{{- if and (eq .Values.gateway.kind "StatefulSet") (include "bulkhead.clustered" .) }}
---
# A terminating replica checks whether this is a scale-down; if so, it hands over its undelivered data.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
rules:
  - { apiGroups: [ apps ], resources: [ statefulsets ], resourceNames: [ {{ $name }} ], verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [ {{ $subject }} ]
{{- end }}
{{- range $namespace, $names := .Values.gateway.rbac.credentials }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-credentials
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
rules:
  - { apiGroups: [ "" ], resources: [ secrets, configmaps ], resourceNames: {{ toJson $names }}, verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-credentials
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $part | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-credentials }
subjects: [ {{ $subject }} ]
{{- end }}
{{- end }}
{{- end }}
