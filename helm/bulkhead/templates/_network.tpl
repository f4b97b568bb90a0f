{{/* Parts of Services and NetworkPolicies. */}}

{{/* Called with an element of `bulkhead.ports`. */}}
{{- define "bulkhead.servicePort" -}}
- { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}, protocol: {{ .protocol }}{{ with .app }}, appProtocol: {{ . }}{{ end }} }
{{- end -}}

{{/* Returns the NetworkPolicy's `from` for producers. If it is not empty, it includes `loadBalancerSourceRanges`. */}}
{{- define "bulkhead.producers" -}}
{{- $producers := .Values.gateway.networkPolicy.producers | default list -}}
{{- if $producers -}}
{{- $former := ((.Values.gateway.formerService).spec).loadBalancerSourceRanges | default list -}}
{{- range concat (.Values.gateway.service.loadBalancerSourceRanges | default list) $former }}{{ $producers = append $producers (dict "ipBlock" (dict "cidr" .)) }}{{ end -}}
{{- end -}}
{{- toYaml (uniq $producers) -}}
{{- end -}}

{{/* Returns "true" if the NetworkPolicy needs the address of a sender outside the cluster. */}}
{{- define "bulkhead.needsSourceAddress" -}}
{{- if and (ne .Values.gateway.service.type "ClusterIP") .Values.gateway.networkPolicy.enabled (contains "ipBlock:" (include "bulkhead.producers" .)) }}true{{ end -}}
{{- end -}}

{{/*
Returns the name of an Ingress that has the class, host and path of the chart's, if the chart's does not exist yet.
ingress-nginx refuses the second one. A missing class may be any.
*/}}
{{- define "bulkhead.collidingIngress" -}}
{{- $values := .Values.gateway.ingress -}}
{{- $found := "" -}}
{{- if and $values.enabled (not (lookup "networking.k8s.io/v1" "Ingress" .Release.Namespace (include "bulkhead.fullname" .))) -}}
{{- range $other := (lookup "networking.k8s.io/v1" "Ingress" .Release.Namespace "").items -}}
{{- $classes := list $values.className $other.spec.ingressClassName | compact | uniq -}}
{{- range $rule := $other.spec.rules -}}
{{- range ($rule.http).paths -}}
{{- if and (lt (len $classes) 2) (eq (toString $rule.host) $values.host) (eq (.path | default "/") "/") }}{{ $found = $other.metadata.name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $found -}}
{{- end -}}

{{/* The endpoint of a ServiceMonitor or PodMonitor. Called with a dict of `root` and `component`. */}}
{{- define "bulkhead.monitorEndpoint" -}}
{{- $monitoring := .root.Values.monitoring -}}
- port: http-metrics
  interval: {{ $monitoring.interval }}
  honorLabels: true
  {{- with (include "bulkhead.config" . | fromYaml).http.tls }}
  scheme: https
  tlsConfig:
    {{- if $monitoring.tlsConfig }}
    {{- toYaml $monitoring.tlsConfig | nindent 4 }}
    {{- else }}
    serverName: {{ include "bulkhead.uiService" $.root }}.{{ $.root.Release.Namespace }}.svc
    {{- if hasPrefix "/etc/bulkhead/secrets/" .cert_file }}
    ca: { secret: { name: {{ dir .cert_file | base }}, key: ca.crt } }
    {{- end }}
    {{- end }}
  {{- end }}
{{- end -}}
