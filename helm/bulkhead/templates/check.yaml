{{- /*
Before anything changes: the very configuration that is about to be installed, checked by the gateway itself. Helm stops when the job fails, and
the job stays, so that its log shows which line to fix.
*/ -}}
{{- if .Values.checkBeforeInstall }}
{{- $name := printf "%s-check" (include "bulkhead.fullname" .) }}
{{- $parts := list }}
{{- range $component := list "gateway" "collector" }}
{{- if (index $.Values $component).enabled }}{{ $parts = append $parts $component }}{{ end }}
{{- end }}
{{- $first := dict "root" . "component" (first $parts | default "gateway") "nodesOnly" true }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:  {{- include "bulkhead.labels" (dict "root" . "component" "check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- range $parts }}
  {{ . }}.yaml: | {{- include "bulkhead.config" (dict "root" $ "component" .) | nindent 4 }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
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
        {{- range $parts }}
        - name: {{ . }}
          image: {{ include "bulkhead.image" (dict "root" $ "image" "gateway") }}
          imagePullPolicy: {{ $.Values.images.gateway.pullPolicy }}
          args: [ check, --offline, -c, /etc/bulkhead/config ]
          env:  {{- include "bulkhead.env" (dict "root" $ "component" .) | nindent 12 }}
          {{- with (index $.Values .).envFrom }}
          envFrom:  {{- toYaml . | nindent 12 }}
          {{- end }}
          # Its output is shown by `kubectl describe pod` too.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 256Mi } }
          securityContext:  {{- include "bulkhead.securityContext" (dict "root" $ "component" .) | nindent 12 }}
          volumeMounts:
            - { name: {{ . }}, mountPath: /etc/bulkhead/config, readOnly: true }
        {{- end }}
      volumes:
        {{- range $parts }}
        - name: {{ . }}
          projected:
            sources:
              - configMap: { name: {{ $name }}, items: [ { key: {{ . }}.yaml, path: 10-chart.yaml } ] }
              {{- with (index $.Values .).existingConfigMap }}
              # One that comes with this very release is not there yet.
              - configMap: { name: {{ . }}, optional: true }
              {{- end }}
        {{- end }}
{{- end }}
