{{- if .Values.collector.enabled }}
{{- $values := .Values.collector }}
{{- $name := include "bulkhead.collector.fullname" . }}
{{- $workload := dict "root" . "component" "collector" "map" $name }}
{{- $config := include "bulkhead.config" $workload | fromYaml }}
{{- $user := (include "bulkhead.securityContext" $workload | fromYaml).runAsUser | default 473 | int }}
{{- $hasUnseenConfig := ne $values.existingConfigMap "" }}
{{- $logs := or $hasUnseenConfig (hasKey ($config.logs | default dict) "pods") }}
{{- $linkRoots := ternary ($values.probe.linkRoots | default list) list $logs }}
{{- $cpu := and (gt (int $values.probe.hz) 0) (or $hasUnseenConfig (hasKey ($config.profiles | default dict) "cpu")) }}
{{- $journal := or (hasKey ($config.logs | default dict) "journal") ($config.logs).journals }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:  {{- include "bulkhead.labels" $workload | nindent 4 }}
spec:
  selector:
    matchLabels:  {{- include "bulkhead.selector" $workload | nindent 6 }}
  updateStrategy:
    rollingUpdate: { maxUnavailable: {{ $values.maxUnavailable }} }
  template:
    metadata:
      labels:  {{- include "bulkhead.labels" $workload | nindent 8 }}
        {{- with include "bulkhead.podLabels" $workload }}{{ nindent 8 . }}{{ end }}
      annotations:
        checksum/config: {{ include "bulkhead.config" $workload | sha256sum }}
        {{- if hasKey (include "bulkhead.podLabels" $workload | fromYaml) "azure.workload.identity/use" }}
        {{- if not (hasKey ($values.podAnnotations | default dict) "azure.workload.identity/skip-containers") }}
        azure.workload.identity/skip-containers: prepare;probe
        {{- end }}
        {{- end }}
        {{- include "bulkhead.podAnnotations" $values | nindent 8 }}
    spec:
      serviceAccountName: {{ include "bulkhead.collector.serviceAccount" . }}
      # Only the gateway gets a token, through a volume below. The privileged probe gets none.
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- if $cpu }}
      # The probe reads /proc of every process to attribute stack samples.
      hostPID: true
      {{- end }}
      terminationGracePeriodSeconds: 30
      {{- $context := dict "fsGroup" 473 "seccompProfile" (dict "type" "RuntimeDefault") }}
      {{- if $journal }}{{ $_ := set $context "supplementalGroups" (($values.journal).groups | default (list 4)) }}{{ end }}
      securityContext:  {{- include "bulkhead.podSecurityContext" (dict "root" . "component" "collector" "context" $context) | nindent 8 }}
      {{- with include "bulkhead.placement" $workload | trim }}{{ . | nindent 6 }}{{ end }}
      initContainers:
        # Host directories belong to root, so this container gives the probe and the gateway one directory each.
        - name: prepare
          image: {{ include "bulkhead.image" (dict "root" . "image" "probe") }}
          imagePullPolicy: {{ .Values.images.probe.pullPolicy }}
          args:
            - prepare
            - --folder=/state/probe=62474
            - --folder=/state/gateway={{ $user }}
            {{- if ne (toString $values.perfEventParanoid) "<nil>" }}
            - --at-most=/node/perf_event_paranoid={{ $values.perfEventParanoid }}
            {{- end }}
          resources: { requests: { cpu: 10m, memory: 16Mi }, limits: { memory: 64Mi } }
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ], add: [ CHOWN ] }
          volumeMounts:
            - { name: state, mountPath: /state }
            {{- if ne (toString $values.perfEventParanoid) "<nil>" }}
            # Only this one setting is mounted from /proc/sys.
            - { name: perf-event-paranoid, mountPath: /node/perf_event_paranoid }
            {{- end }}
      containers:
        - name: probe
          image: {{ include "bulkhead.image" (dict "root" . "image" "probe") }}
          imagePullPolicy: {{ .Values.images.probe.pullPolicy }}
          args:
            - run
            - --peer-uid={{ $user }}
            {{- if $cpu }}
            - --hz={{ $values.probe.hz }}
            {{- if not $values.probe.tables }}
            - --no-tables
            {{- end }}
            {{- if not (dig "languages" true $values.probe) }}
            - --no-languages
            {{- end }}
            {{- if ne (int ($values.probe.rowsMib | default 32)) 32 }}
            - --rows-mib={{ $values.probe.rowsMib }}
            {{- end }}
            {{- with $values.probe.offCpuMs }}
            - --off-cpu-ms={{ . }}
            {{- end }}
            {{- else }}
            - --no-cpu
            {{- end }}
            {{- if not (or $logs $values.probe.files) }}
            - --no-logs
            {{- end }}
            {{- range $source, $set := merge (dict "pods" ($values.probe.pods | default dict)) ($values.probe.files | default dict) }}
            {{- if kindIs "slice" $set }}{{ $set = dict "paths" $set }}{{ end }}
            {{- range $set.paths }}
            - {{ printf "--files=%s=%s" $source . | quote }}
            {{- end }}
            {{- range $set.exclude }}
            - {{ printf "--exclude=%s=%s" $source . | quote }}
            {{- end }}
            {{- with $set.start_at }}
            - {{ printf "--start-at=%s=%s" $source . | quote }}
            {{- end }}
            {{- with $set.max_age }}
            - {{ printf "--max-age=%s=%s" $source . | quote }}
            {{- end }}
            {{- end }}
            {{- range $linkRoots }}
            - {{ printf "--link-root=%s" . | quote }}
            {{- end }}
          resources:  {{- include "bulkhead.resources" (dict "root" . "resources" $values.probe.resources "of" "probe") | nindent 12 }}
          securityContext:  {{- include "bulkhead.override" (list (include "bulkhead.probe.privileges" $cpu) $values.probe.securityContext) | nindent 12 }}
          volumeMounts:
            - { name: socket, mountPath: /run/bulkhead }
            - { name: state, mountPath: /var/lib/bulkhead-probe, subPath: probe }
            {{- if $logs }}
            - { name: pod-logs, mountPath: /var/log/pods, readOnly: true }
            {{- end }}
            {{- range $index, $path := $linkRoots }}
            - { name: link-root-{{ $index }}, mountPath: {{ quote $path }}, readOnly: true }
            {{- end }}
            {{- with $values.probe.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        - name: gateway
          {{- include "bulkhead.container" $workload | nindent 10 }}
          volumeMounts:
            - { name: socket, mountPath: /run/bulkhead }
            - { name: state, mountPath: /var/lib/bulkhead, subPath: gateway }
            - { name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            {{- if $journal }}
            - { name: journal, mountPath: {{ include "bulkhead.journalMount" $config }}, readOnly: true }
            {{- end }}
            {{- include "bulkhead.configMounts" $workload | nindent 12 }}
      volumes:
        - name: socket
          emptyDir: { sizeLimit: 1Mi }
        - name: state
          hostPath:
            path: {{ printf "%s/%s.%s" (trimSuffix "/" $values.storage.path) .Release.Namespace $name }}
            type: DirectoryOrCreate
        {{- if $logs }}
        - name: pod-logs
          hostPath: { path: /var/log/pods, type: Directory }
        {{- end }}
        {{- range $index, $path := $linkRoots }}
        # A node with another runtime does not have this directory.
        - name: link-root-{{ $index }}
          hostPath: { path: {{ quote $path }}, type: DirectoryOrCreate }
        {{- end }}
        {{- if ne (toString $values.perfEventParanoid) "<nil>" }}
        - name: perf-event-paranoid
          hostPath: { path: /proc/sys/kernel/perf_event_paranoid, type: File }
        {{- end }}
        {{- if $journal }}
        - name: journal
          hostPath: { path: {{ ($values.journal).path | default "/var/log/journal" }}, type: Directory }
        {{- end }}
        - name: token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: { path: token, expirationSeconds: 3607 }
              - configMap: { name: kube-root-ca.crt, items: [ { key: ca.crt, path: ca.crt } ] }
              - downwardAPI: { items: [ { path: namespace, fieldRef: { fieldPath: metadata.namespace } } ] }
        {{- include "bulkhead.configVolumes" $workload | nindent 8 }}
        {{- with $values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
