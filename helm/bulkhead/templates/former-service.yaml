{{- /*
The Service of the collector that a workload replaces. It exists beside the chart's own, so taking it over renames and
restarts nothing. Its ports keep their names, because kube-proxy has no endpoints for a renamed port at first.
*/}}
{{- range $component := list "gateway" "collector" }}
{{- $values := index $.Values $component }}
{{- if and $values.enabled (include "bulkhead.availableServiceName" (list $ $values.formerService)) }}
{{- $workload := dict "root" $ "component" $component }}
{{- $spec := deepCopy ($values.formerService.spec | default dict) }}
{{- $isInternal := eq ($spec.type | default "ClusterIP") "ClusterIP" }}
{{- $ports := $spec.ports | default list }}
{{- $taken := list }}
{{- range $ports }}{{ $taken = concat $taken (list .name (toString .port)) }}{{ end }}
{{- range include "bulkhead.ports" $workload | fromYamlArray }}
{{- $isWanted := ternary (has .for (list "producers" "viewers")) (and (eq .for "producers") (not $spec.ports)) $isInternal }}
{{- if and $isWanted (not (has .name $taken)) (not (has (toString .port) $taken)) }}
{{- $ports = append $ports (dict "name" .name "port" .port "targetPort" .port "protocol" .protocol) }}
{{- end }}
{{- if eq .name "remote-write" }}{{ $spec = merge $spec (dict "sessionAffinity" "ClientIP") }}{{ end }}
{{- end }}
{{- if not $ports }}{{ fail (printf "%s.formerService has no port, because nothing is received: remove it" $component) }}{{ end }}
{{- $producers := ternary (include "bulkhead.producers" $) (toYaml $values.networkPolicy.producers) (eq $component "gateway") }}
{{- if and (not $isInternal) $values.networkPolicy.enabled (contains "ipBlock:" $producers) }}
{{- /* The NetworkPolicy needs the sender's own address. */}}
{{- $spec = merge $spec (dict "externalTrafficPolicy" "Local") }}
{{- end }}
{{- $_ := set $spec "ports" $ports }}
{{- $_ := set $spec "selector" (include "bulkhead.selector" $workload | fromYaml) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $values.formerService.name }}
  namespace: {{ $.Release.Namespace }}
  {{- /* With the workload's own component, the ServiceMonitor would scrape each replica twice. */}}
  labels:  {{- include "bulkhead.labels" (dict "root" $ "component" "networking") | nindent 4 }}
  annotations:  {{- merge (dict) ($values.formerService.annotations | default dict) (dict "helm.sh/resource-policy" "keep") | toYaml | nindent 4 }}
spec:  {{- toYaml (merge $spec (pick ($values.service | default dict) "internalTrafficPolicy")) | nindent 2 }}
{{- end }}
{{- end }}
