{{/*
Resolves the values whose default is `auto`, most of which depend on `recommended`. Unless noted otherwise, a definition is called
with the root.
*/}}

{{/* Called with a list of a value that is true, false or `auto`, and the meaning of `auto`. Returns "true" or nothing. */}}
{{- define "bulkhead.isOn" -}}
{{- $wanted := toString (first .) -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (last .)) }}true{{ end -}}
{{- end -}}

{{/* Called with a dict of `root`, `resources` and `of`, which names a container. Returns its resources as YAML. */}}
{{- define "bulkhead.resources" -}}
{{- $generous := dict "gateway" (list "500m" "1Gi") "collector" (list "100m" "128Mi") "probe" (list "50m" "128Mi") -}}
{{- $measured := dict "gateway" (list "200m" "192Mi") "collector" (list "25m" "96Mi") "probe" (list "25m" "96Mi") -}}
{{- $defaults := get (ternary $measured $generous (not (empty .root.Values.recommended))) .of -}}
{{- $resources := deepCopy (.resources | default dict) -}}
{{- range $index, $name := list "cpu" "memory" -}}
{{- if eq (toString (dig "requests" $name "" $resources)) "auto" }}{{ $_ := set $resources.requests $name (index $defaults $index) }}{{ end -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/*
Returns the autoscaler's targets for `cpu` and `memory` as YAML. The recommended memory request is what a replica uses
with full buffers at any load, so its utilisation says nothing about the number of replicas that are needed.
*/}}
{{- define "bulkhead.scalingTargets" -}}
{{- $targets := pick .Values.gateway.autoscaling "cpu" "memory" -}}
{{- if eq (toString $targets.memory) "auto" }}{{ $_ := set $targets "memory" (ternary 80 0 (empty .Values.recommended)) }}{{ end -}}
{{- toYaml $targets -}}
{{- end -}}

{{/* Returns "true" if the replicas use the Kubernetes API. */}}
{{- define "bulkhead.gatewayUsesApi" -}}
{{- $kubernetes := (.Values.gateway.config).kubernetes -}}
{{- if and (kindIs "map" $kubernetes) (not (has (toString $kubernetes.api) (list "off" "false"))) }}true{{ end -}}
{{- end -}}

{{/* Returns "true" if the chart adds jobs for the kubelet and cAdvisor. */}}
{{- define "bulkhead.scrapesKubelets" -}}
{{- $gateway := .Values.gateway -}}
{{- $isUseful := and .Values.recommended (include "bulkhead.gatewayUsesApi" .) (dig "controlPlane" true $gateway.rbac) -}}
{{- $monitors := (($gateway.config).scrape).servicemonitors -}}
{{- if and $isUseful (kindIs "map" $monitors) (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor") -}}
{{- range $monitors.namespaces | default (list "") -}}
{{- range (lookup "monitoring.coreos.com/v1" "ServiceMonitor" . "").items -}}
{{- if hasSuffix "kubelet" .metadata.name }}{{ $isUseful = false }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- include "bulkhead.isOn" (list ($gateway.kubelet).enabled $isUseful) -}}
{{- end -}}

{{/* Called with a list of the root and `rules` or `dashboards`. Returns "true" if they are installed. */}}
{{- define "bulkhead.installs" -}}
{{- $root := first . -}}
{{- $hasOperator := $root.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule" -}}
{{- $isUseful := and $hasOperator (or $root.Values.recommended (eq (last .) "rules")) -}}
{{- include "bulkhead.isOn" (list (index $root.Values (last .)).enabled $isUseful) -}}
{{- end -}}

{{/* Returns the PrometheusRule's own labels as YAML. kube-prometheus-stack ignores a rule without its release's label. */}}
{{- define "bulkhead.ruleLabels" -}}
{{- $labels := deepCopy (.Values.rules.labels | default dict) -}}
{{- if and (not $labels) (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/Prometheus") -}}
{{- range (lookup "monitoring.coreos.com/v1" "Prometheus" "" "").items -}}
{{- $labels = merge $labels (dig "spec" "ruleSelector" "matchLabels" dict .) -}}
{{- end -}}
{{- end -}}
{{- with $labels }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* Called with a dict of `root`, `component` and `config`, to which it adds parsing or events. */}}
{{- define "bulkhead.addRecommended" -}}
{{- $logs := .config.logs | default dict -}}
{{- if eq .component "collector" -}}
{{- if and .root.Values.recommended (hasKey $logs "pods") (not (hasKey $logs "parse")) (not (hasKey $logs.pods "parse")) }}{{ $_ := set $logs.pods "parse" "auto" }}{{ end -}}
{{- else if not (hasKey $logs "events") -}}
{{- $isUseful := and .root.Values.recommended (include "bulkhead.gatewayUsesApi" .root) -}}
{{- if include "bulkhead.isOn" (list (dig "events" "auto" .root.Values.gateway) $isUseful) }}{{ $_ := set $logs "events" dict }}{{ end -}}
{{- end -}}
{{- if $logs }}{{ $_ := set .config "logs" $logs }}{{ end -}}
{{- end -}}
