{{/* Names, labels, images: what every object needs. */}}

{{- define "bulkhead.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* At most 52 characters: the longest thing that is added has 11. */}}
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

{{/* The Service that producers know. */}}
{{- define "bulkhead.service" -}}
{{- .Values.gateway.service.name | default (include "bulkhead.fullname" .) -}}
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
The Secret with the cluster's key and the page's token: the one that is named, or one of ours where Helm can look into the cluster. A renderer
that cannot (helm template, Argo CD) would make a new key at every rendering, so there it is empty. kube-system exists in every cluster.
*/}}
{{- define "bulkhead.secret" -}}
{{- if .Values.existingSecret -}}
{{- .Values.existingSecret -}}
{{- else if lookup "v1" "Namespace" "" "kube-system" -}}
{{- include "bulkhead.fullname" . -}}
{{- end -}}
{{- end -}}

{{/* "true" or nothing. */}}
{{- define "bulkhead.clustered" -}}
{{- $wanted := toString .Values.gateway.cluster.enabled -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (include "bulkhead.secret" .)) -}}true{{- end -}}
{{- end -}}
