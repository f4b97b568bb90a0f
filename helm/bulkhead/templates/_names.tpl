{{/* Names, labels and image references. */}}

{{- define "bulkhead.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* Truncated to 52 characters, which leaves space for a suffix of 11. */}}
{{- define "bulkhead.fullname" -}}
{{- $name := include "bulkhead.name" . -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "bulkhead.collector.fullname" -}}
{{- include "bulkhead.fullname" . }}-collector
{{- end -}}

{{/*
Called with a list of the root and a workload's `service` values. Returns the name in them, unless a Service of that
name exists and does not belong to this release. One that was applied without Helm is recognised by its labels.
*/}}
{{- define "bulkhead.availableServiceName" -}}
{{- $root := first . -}}
{{- $name := (last .).name | default "" -}}
{{- with and $name (lookup "v1" "Service" $root.Release.Namespace $name) -}}
{{- $isOurChart := eq (dig "labels" "app.kubernetes.io/name" "" .metadata) (include "bulkhead.name" $root) -}}
{{- $labelled := ternary (dig "labels" "app.kubernetes.io/instance" "" .metadata) "" $isOurChart -}}
{{- if eq (dig "annotations" "meta.helm.sh/release-name" $labelled .metadata) $root.Release.Name }}{{ $name }}{{ end -}}
{{- else -}}
{{- $name -}}
{{- end -}}
{{- end -}}

{{/* The name of the Service to which senders connect. */}}
{{- define "bulkhead.service" -}}
{{- $name := include "bulkhead.availableServiceName" (list . .Values.gateway.service) -}}
{{- $name | default (include "bulkhead.fullname" .) -}}
{{- end -}}

{{/* The name of the collector's Service, or nothing if it has no listener besides that of the web UI. */}}
{{- define "bulkhead.collector.service" -}}
{{- if include "bulkhead.ports" (dict "root" . "component" "collector") | fromYamlArray | rest -}}
{{- $name := include "bulkhead.availableServiceName" (list . .Values.collector.service) -}}
{{- $name | default (include "bulkhead.collector.fullname" .) -}}
{{- end -}}
{{- end -}}

{{/* Returns the name under which the collectors find every replica. */}}
{{- define "bulkhead.replicasHost" -}}
{{- include "bulkhead.fullname" . }}-cluster.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The Service of the web UI, the API and `/metrics`, which is never reachable from outside the cluster. */}}
{{- define "bulkhead.uiService" -}}
{{- if eq .Values.gateway.service.type "ClusterIP" }}{{ include "bulkhead.service" . }}{{ else }}{{ include "bulkhead.fullname" . }}-ui{{ end -}}
{{- end -}}

{{/* Called with a dict of `root` and `component`. Selectors never change, so nothing here may depend on a version. */}}
{{- define "bulkhead.selector" -}}
app.kubernetes.io/name: {{ include "bulkhead.name" .root }}
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end -}}

{{- define "bulkhead.labels" -}}
{{ include "bulkhead.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Called with a dict of `root` and `image` (a key of `images`). */}}
{{- define "bulkhead.image" -}}
{{- $image := index .root.Values.images .image -}}
{{- with .root.Values.global.imageRegistry }}{{ trimSuffix "/" . }}/{{ end -}}
{{- $image.repository -}}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .root.Chart.AppVersion }}{{ end -}}
{{- end -}}

{{- define "bulkhead.gateway.serviceAccount" -}}
{{- .Values.gateway.serviceAccount.name | default (ternary (include "bulkhead.fullname" .) "default" .Values.gateway.serviceAccount.create) -}}
{{- end -}}

{{- define "bulkhead.collector.serviceAccount" -}}
{{- .Values.collector.serviceAccount.name | default (ternary (include "bulkhead.collector.fullname" .) "default" .Values.collector.serviceAccount.create) -}}
{{- end -}}

{{/*
Returns the name of the Secret with the cluster key and the web UI's token: `existingSecret`, or the chart's own if Helm
has access to the cluster. Without access (helm template, Argo CD) the key would change at every rendering, so the
result is empty. Access is tested by looking up kube-system, which exists in every cluster.
*/}}
{{- define "bulkhead.secret" -}}
{{- if .Values.existingSecret -}}
{{- .Values.existingSecret -}}
{{- else if lookup "v1" "Namespace" "" "kube-system" -}}
{{- include "bulkhead.fullname" . -}}
{{- end -}}
{{- end -}}

{{/* Returns the name of the Secret with the keys that an `existingSecret` may omit, if Helm can keep them. */}}
{{- define "bulkhead.generatedSecret" -}}
{{- if and .Values.existingSecret (lookup "v1" "Namespace" "" "kube-system") -}}
{{- include "bulkhead.fullname" . }}-generated
{{- end -}}
{{- end -}}

{{/* Returns "true" if the collectors report to the gateway replicas, and nothing otherwise. */}}
{{- define "bulkhead.collectorsReport" -}}
{{- $http := .Values.gateway.config.http | default dict -}}
{{- $isCustom := or $http.auth $http.tls (.Values.collector.config | default dict).fleet -}}
{{- $isPossible := and .Values.gateway.enabled .Values.collector.enabled (include "bulkhead.secret" .) (not $isCustom) -}}
{{- include "bulkhead.isOn" (list .Values.collector.reportToGateway $isPossible) -}}
{{- end -}}

{{/* Returns "true" if clustering is enabled, and nothing otherwise. */}}
{{- define "bulkhead.clustered" -}}
{{- include "bulkhead.isOn" (list .Values.gateway.cluster.enabled (include "bulkhead.secret" .)) -}}
{{- end -}}
