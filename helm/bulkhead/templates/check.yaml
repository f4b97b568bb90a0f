{{- /*
Runs `gateway check` on the new configuration before Helm changes anything. If the job fails, Helm stops and keeps the
job, whose output shows the line to fix.
*/ -}}
{{- if .Values.checkBeforeInstall }}
{{- $name := printf "%s-check" (include "bulkhead.fullname" .) }}
{{- $components := list }}
{{- range $component := list "gateway" "collector" }}
{{- if (index $.Values $component).enabled }}{{ $components = append $components $component }}{{ end }}
{{- end }}
{{- $first := dict "root" . "component" (first $components | default "gateway") "nodesOnly" true }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- range $components }}
  {{ . }}.yaml: | {{- include "bulkhead.config" (dict "root" $ "component" .) | nindent 4 }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 300
  template:
    metadata:
      labels:  {{- include "bulkhead.labels" (dict "root" . "component" "check") | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      {{- with include "bulkhead.placement" $first | trim }}{{ . | nindent 6 }}{{ end }}
      containers:
        {{- range $components }}
        - name: {{ . }}
          image: {{ include "bulkhead.image" (dict "root" $ "image" "gateway") }}
          imagePullPolicy: {{ $.Values.images.gateway.pullPolicy }}
          args: [ check, --offline, -c, /etc/bulkhead/config ]
          env:  {{- include "bulkhead.env" (dict "root" $ "component" .) | nindent 12 }}
          {{- with (index $.Values .).envFrom }}
          envFrom:  {{- toYaml . | nindent 12 }}
          {{- end }}
          # This makes `kubectl describe pod` show the error too.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 256Mi } }
          securityContext:  {{- include "bulkhead.securityContext" (dict "root" $ "component" .) | nindent 12 }}
          volumeMounts:
            - { name: {{ . }}, mountPath: /etc/bulkhead/config, readOnly: true }
        {{- end }}
      volumes:
        {{- range $components }}
        - name: {{ . }}
          projected:
            sources:
              - configMap: { name: {{ $name }}, items: [ { key: {{ . }}.yaml, path: 10-chart.yaml } ] }
              {{- with (index $.Values .).existingConfigMap }}
              # The ConfigMap does not exist yet if this release creates it.
              - configMap: { name: {{ . }}, optional: true }
              {{- end }}
        {{- end }}
{{- end }}
