{{- if .Values.gateway.enabled }}
{{- $values := .Values.gateway }}
{{- $workload := dict "root" . "component" "gateway" "map" (include "bulkhead.fullname" .) }}
{{- $stateful := eq $values.kind "StatefulSet" }}
{{- $kept := and $values.autoscaling.enabled (include "bulkhead.replicasUnderAutoscaling" .) }}
apiVersion: apps/v1
kind: {{ $values.kind }}
metadata:
  name: {{ include "bulkhead.fullname" . }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
  {{- if $kept }}
  annotations: { bulkhead/keeps-replicas: "true" }
  {{- end }}
spec:
  {{- if $kept }}
  replicas: {{ $kept }}
  {{- else if not $values.autoscaling.enabled }}
  replicas: {{ $values.replicas }}
  {{- end }}
  selector:
    matchLabels:  {{- include "bulkhead.selector" $workload | nindent 6 }}
  {{- if $stateful }}
  serviceName: {{ include "bulkhead.fullname" . }}-cluster
  # Replicas can start in any order, because each has its own volume and joins the cluster by itself.
  podManagementPolicy: Parallel
  {{- if eq $values.storage.type "claim" }}
  # An undelivered backlog stays on the volume until the same replica starts again.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Retain, whenDeleted: Retain }
  volumeClaimTemplates:
    - metadata: { name: storage }
      spec:  {{- include "bulkhead.claim" . | nindent 8 }}
  {{- end }}
  {{- else }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  {{- end }}
  template:
    metadata:
      labels:  {{- include "bulkhead.labels" $workload | nindent 8 }}
        {{- with include "bulkhead.podLabels" $workload }}{{ nindent 8 . }}{{ end }}
      annotations:
        checksum/config: {{ include "bulkhead.config" $workload | sha256sum }}
        {{- include "bulkhead.podAnnotations" $values | nindent 8 }}
    spec:
      serviceAccountName: {{ include "bulkhead.gateway.serviceAccount" . }}
      # The environment variables of a Service named bulkhead would be mistaken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $values.terminationGracePeriodSeconds (include "bulkhead.shutdownDelaySeconds" $workload) }}
      {{- $context := "{ runAsNonRoot: true, fsGroup: 473, fsGroupChangePolicy: OnRootMismatch, seccompProfile: { type: RuntimeDefault } }" | fromYaml }}
      securityContext:  {{- include "bulkhead.podSecurityContext" (dict "root" . "component" "gateway" "context" $context) | nindent 8 }}
      {{- with include "bulkhead.placement" $workload | trim }}{{ . | nindent 6 }}{{ end }}
      {{- if $values.topologySpreadConstraints }}
      {{- $selector := dict "labelSelector" (dict "matchLabels" (include "bulkhead.selector" $workload | fromYaml)) | toYaml }}
      topologySpreadConstraints:
        {{- range $values.topologySpreadConstraints }}
        - {{ include "bulkhead.override" (list $selector .) | indent 10 | trim }}
        {{- end }}
      {{- else if $values.topologySpread }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:  {{- include "bulkhead.selector" $workload | nindent 14 }}
          {{- if not $stateful }}
          matchLabelKeys: [ pod-template-hash ]
          {{- end }}
        {{- end }}
      {{- end }}
      containers:
        - name: gateway
          {{- include "bulkhead.container" $workload | nindent 10 }}
          volumeMounts:
            - { name: storage, mountPath: /var/lib/bulkhead }
            {{- include "bulkhead.configMounts" $workload | nindent 12 }}
      volumes:
        {{- include "bulkhead.configVolumes" $workload | nindent 8 }}
        {{- if eq $values.storage.type "ephemeral" }}
        - name: storage
          ephemeral:
            volumeClaimTemplate:
              spec:  {{- include "bulkhead.claim" . | nindent 16 }}
        {{- else if eq $values.storage.type "emptyDir" }}
        - name: storage
          emptyDir: { sizeLimit: {{ $values.storage.size }} }
        {{- end }}
        {{- with $values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
