{{- if .Values.gateway.enabled }}
{{- $name := include "bulkhead.fullname" . }}
{{- $workload := dict "root" . "component" "gateway" }}
{{- $config := include "bulkhead.config" $workload | fromYaml }}
{{- $ours := and (hasKey $config "kubernetes") (ne (toString (dig "kubernetes" "api" "auto" $config)) "off") }}
{{- $subject := printf "{ kind: ServiceAccount, name: %s, namespace: %s }" (include "bulkhead.gateway.serviceAccount" .) .Release.Namespace }}
{{- if .Values.gateway.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "bulkhead.gateway.serviceAccount" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
  {{- with include "bulkhead.accountAnnotations" $workload }}
  annotations:  {{- nindent 4 . }}
  {{- end }}
{{- end }}
{{- if .Values.gateway.rbac.create }}
{{- if or $ours .Values.gateway.existingConfigMap .Values.gateway.rbac.extraRules }}
{{- include "bulkhead.roles" (dict "root" . "component" "gateway" "name" $name "account" (include "bulkhead.gateway.serviceAccount" .)) }}
{{- end }}
{{- if include "bulkhead.clustered" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
rules:
  # Replicas find each other through the API, which knows a new address before the DNS cache does.
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list ] }
  {{- if eq .Values.gateway.kind "StatefulSet" }}
  # A terminating replica checks whether this is a scale-down; if so, it hands over its undelivered data.
  - { apiGroups: [ apps ], resources: [ statefulsets ], resourceNames: [ {{ $name }} ], verbs: [ get ] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [ {{ $subject }} ]
{{- end }}
{{- with (($config.logs).events).lease }}
{{- $lease := splitList "/" . }}
{{- $namespace := ternary (first $lease) $.Release.Namespace (gt (len $lease) 1) | replace "${POD_NAMESPACE}" $.Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-events
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
rules:
  # The replica that holds this Lease reads the events. RBAC cannot limit `create` to a name.
  - { apiGroups: [ coordination.k8s.io ], resources: [ leases ], verbs: [ create ] }
  - { apiGroups: [ coordination.k8s.io ], resources: [ leases ], resourceNames: [ {{ last $lease | quote }} ], verbs: [ get, update ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-events
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-events }
subjects: [ {{ $subject }} ]
{{- end }}
{{- range $namespace, $names := .Values.gateway.rbac.credentials }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-credentials
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
rules:
  - { apiGroups: [ "" ], resources: [ secrets, configmaps ], resourceNames: {{ toJson $names }}, verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-credentials
  namespace: {{ $namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-credentials }
subjects: [ {{ $subject }} ]
{{- end }}
{{- end }}
{{- end }}
