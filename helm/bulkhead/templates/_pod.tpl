{{/* Parts that the pods of both workloads share. Called with a dict of `root` and `component`, as in _config.tpl. */}}

{{/* A container security context that meets the Pod Security level `restricted`. */}}
{{- define "bulkhead.unprivileged" -}}
runAsNonRoot: true
runAsUser: 473
runAsGroup: 473
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ ALL ] }
seccompProfile: { type: RuntimeDefault }
{{- end -}}

{{/*
Called with a list of YAML text and a dict. The dict's keys replace those of the text, and null removes a key. `merge`
is not used because it ignores `false`.
*/}}
{{- define "bulkhead.override" -}}
{{- $result := fromYaml (first .) -}}
{{- range $key, $value := last . }}{{ $_ := set $result $key $value }}{{ end -}}
{{- include "bulkhead.removeNulls" $result -}}
{{- toYaml $result -}}
{{- end -}}

{{- define "bulkhead.securityContext" -}}
{{- include "bulkhead.override" (list (include "bulkhead.unprivileged" .) (index .root.Values .component).securityContext) -}}
{{- end -}}

{{/*
A pod's security context. Also takes `context`, the workload's own settings. A port below 1024 for syslog or pushes
needs a setting of the pod's network namespace, which the level `restricted` allows.
*/}}
{{- define "bulkhead.podSecurityContext" -}}
{{- $start := 1024 -}}
{{- range include "bulkhead.ports" . | fromYamlArray }}{{ if regexMatch "^(syslog-[tu]-[0-9]+|loki-push)$" .name }}{{ $start = min $start .port }}{{ end }}{{ end -}}
{{- if lt $start 1024 }}{{ $_ := set .context "sysctls" (list (dict "name" "net.ipv4.ip_unprivileged_port_start" "value" (toString $start))) }}{{ end -}}
{{- include "bulkhead.override" (list (toYaml .context) (index .root.Values .component).podSecurityContext) -}}
{{- end -}}

{{/*
Kubernetes has no ambient capabilities, so the probe starts as root and switches to user 62474 first. It then keeps BPF,
PERFMON and SYS_PTRACE, and only SYS_PTRACE once its programs are running. The runtime's AppArmor profile would deny
access to the processes of other containers. The argument says whether it takes profiles; logs need none of the three.
*/}}
{{- define "bulkhead.probe.privileges" -}}
runAsUser: 0
runAsGroup: 0
privileged: false
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
{{- if . }}
capabilities: { drop: [ ALL ], add: [ BPF, PERFMON, SYS_PTRACE, SETUID, SETGID, SETPCAP ] }
appArmorProfile: { type: Unconfined }
{{- else }}
capabilities: { drop: [ ALL ], add: [ SETUID, SETGID, SETPCAP ] }
{{- end }}
{{- end -}}

{{/*
The annotations of a workload's pods, called with its values. Linkerd's proxy passes requests on from the pod's own
address, so that address must never identify a sender.
*/}}
{{- define "bulkhead.podAnnotations" -}}
{{- merge (dict) (.podAnnotations | default dict) (dict "bulkhead/forwarder" "true") | toYaml -}}
{{- end -}}

{{/* The annotations of a workload's service account as YAML, or nothing. */}}
{{- define "bulkhead.accountAnnotations" -}}
{{- $identity := dict -}}
{{- with (.root.Values.workloadIdentity).clientId }}{{ $_ := set $identity "azure.workload.identity/client-id" . }}{{ end -}}
{{- with (.root.Values.workloadIdentity).tenantId }}{{ $_ := set $identity "azure.workload.identity/tenant-id" . }}{{ end -}}
{{- with mergeOverwrite $identity ((index .root.Values .component).serviceAccount.annotations | default dict) }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* The labels that a workload's pods have besides the chart's own, as YAML, or nothing. */}}
{{- define "bulkhead.podLabels" -}}
{{- $identity := ternary (dict) (dict "azure.workload.identity/use" "true") (empty (.root.Values.workloadIdentity).clientId) -}}
{{- with mergeOverwrite $identity ((index .root.Values .component).podLabels | default dict) }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* The gateway's container of either workload, without its mounts. */}}
{{- define "bulkhead.container" -}}
{{- $values := index .root.Values .component -}}
image: {{ include "bulkhead.image" (dict "root" .root "image" "gateway") }}
imagePullPolicy: {{ .root.Values.images.gateway.pullPolicy }}
args: [ run, -c, /etc/bulkhead/config ]
env:  {{- include "bulkhead.env" . | nindent 2 }}
{{- with $values.envFrom }}
envFrom:  {{- toYaml . | nindent 2 }}
{{- end }}
ports:
  {{- range include "bulkhead.ports" . | fromYamlArray }}
  - { name: {{ .name }}, containerPort: {{ .port }}, protocol: {{ .protocol }}
    {{- if and ($values.service).hostPorts (eq .for "producers") }}, hostPort: {{ .port }}{{ end }} }
  {{- end }}
{{ include "bulkhead.probes" . }}
resources:  {{- include "bulkhead.resources" (dict "root" .root "resources" $values.resources "of" .component) | nindent 2 }}
securityContext:  {{- include "bulkhead.securityContext" . | nindent 2 }}
{{- end -}}

{{- define "bulkhead.env" -}}
- { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
- { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
- { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
{{- with include "bulkhead.secret" .root }}
- { name: TOKEN_SECRET, value: {{ quote . }} }
{{- end }}
{{- with (index .root.Values .component).extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "bulkhead.probes" -}}
{{- $http := (include "bulkhead.config" . | fromYaml).http -}}
{{- $scheme := ternary "HTTPS" "HTTP" (hasKey $http "tls") -}}
startupProbe:
  httpGet: { path: /-/live, port: http-metrics, scheme: {{ $scheme }} }
  periodSeconds: 1
  {{- /* A start waits for a bad sector of the WAL for several minutes. */}}
  failureThreshold: 600
readinessProbe:
  httpGet: { path: /-/ready, port: http-metrics, scheme: {{ $scheme }} }
  {{- /* Three failed checks must fit into the `shutdown_delay` of syslog over UDP. */}}
  periodSeconds: {{ ternary 2 5 (and (eq .component "gateway") (contains "name: syslog-u-" (include "bulkhead.ports" .))) }}
  timeoutSeconds: 2
livenessProbe:
  httpGet: { path: /-/live, port: http-metrics, scheme: {{ $scheme }} }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- end -}}

{{- define "bulkhead.configMounts" -}}
{{- $values := index .root.Values .component -}}
- { name: config, mountPath: /etc/bulkhead/config, readOnly: true }
{{- if include "bulkhead.secret" .root }}
- { name: keys, mountPath: /etc/bulkhead/secret, readOnly: true }
{{- end }}
{{- if include "bulkhead.edgeSecret" .root }}
- { name: edge, mountPath: /etc/bulkhead/edge, readOnly: true }
{{- end }}
{{- range include "bulkhead.secrets" . | fromYamlArray }}
- { name: secret-{{ replace "." "-" . }}, mountPath: /etc/bulkhead/secrets/{{ . }}, readOnly: true }
{{- end }}
{{- with $values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Combines 10-chart.yaml from the ConfigMap `map` with `existingConfigMap`. Later file names take precedence. */}}
{{- define "bulkhead.configVolume" -}}
- name: config
  projected:
    sources:
      - configMap: { name: {{ .map }} }
      {{- with (index .root.Values .component).existingConfigMap }}
      - configMap: { name: {{ . }} }
      {{- end }}
{{- end -}}

{{- define "bulkhead.configVolumes" -}}
{{ include "bulkhead.configVolume" . }}
{{- with include "bulkhead.secret" .root }}
- name: keys
  projected:
    defaultMode: 0440
    # A key of a later source replaces that of an earlier one.
    sources:
      {{- with include "bulkhead.generatedSecret" $.root }}
      - secret: { name: {{ . }} }
      {{- end }}
      - secret:
          name: {{ . }}
          {{- if ne $.component "gateway" }}
          # A collector pod gets neither a token nor the cluster's key, and delivers without these two.
          items: [ { key: fleet-key, path: fleet-key }, { key: hash-key, path: hash-key } ]
          optional: true
          {{- end }}
{{- end }}
{{- with include "bulkhead.edgeSecret" .root }}
- name: edge
  secret: { secretName: {{ . }}, defaultMode: 0440 }
{{- end }}
{{- range include "bulkhead.secrets" . | fromYamlArray }}
- name: secret-{{ replace "." "-" . }}
  secret: { secretName: {{ . }}, defaultMode: 0440 }
{{- end }}
{{- end -}}

{{/* Scheduling and pull secrets. The check job sets `nodesOnly`, since anti-affinity could leave it no node. */}}
{{- define "bulkhead.placement" -}}
{{- $values := index .root.Values .component -}}
{{- with .root.Values.global.imagePullSecrets }}
imagePullSecrets:  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector:  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations:  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $affinity := $values.affinity | default dict }}
{{- with ternary (pick $affinity "nodeAffinity") $affinity (hasKey . "nodesOnly") }}
affinity:  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "bulkhead.claim" -}}
accessModes: [ ReadWriteOnce ]
{{- with .Values.gateway.storage.className }}
storageClassName: {{ . }}
{{- end }}
resources: { requests: { storage: {{ .Values.gateway.storage.size }} } }
{{- end -}}
