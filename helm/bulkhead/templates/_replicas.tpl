{{/*
Returns the gateway's `replicas` under autoscaling, or nothing if the field is left to the autoscaler.

A new workload starts with the minimum. Removing the field later would reset it to 1, so a workload that has had it
keeps it with its live value, which an annotation records. That ends once the autoscaler owns the field under
server-side apply. Without access to the cluster the field is omitted, because a fixed number would override the
autoscaler at every sync.

The live value is brought within the new limits. Helm updates the autoscaler first, which may enforce them at once, and
any other number would then be a conflict.
*/}}
{{- define "bulkhead.replicasUnderAutoscaling" -}}
{{- $values := .Values.gateway -}}
{{- $name := include "bulkhead.fullname" . -}}
{{- with lookup "apps/v1" $values.kind .Release.Namespace $name -}}
{{- $hasAutoscaler := false -}}
{{- range (lookup "autoscaling/v2" "HorizontalPodAutoscaler" $.Release.Namespace "").items -}}
{{- if eq .spec.scaleTargetRef.name $name }}{{ $hasAutoscaler = true }}{{ end -}}
{{- end -}}
{{- $isApplied := false -}}
{{- $wasScaled := false -}}
{{- range .metadata.managedFields -}}
{{- $fields := dig "fieldsV1" "f:spec" dict . -}}
{{- if and (eq .operation "Apply") (hasKey $fields "f:selector") }}{{ $isApplied = true }}{{ end -}}
{{- if and (eq (toString .subresource) "scale") (hasKey $fields "f:replicas") }}{{ $wasScaled = true }}{{ end -}}
{{- end -}}
{{- $hasField := or (not $hasAutoscaler) (hasKey (.metadata.annotations | default dict) "bulkhead/keeps-replicas") -}}
{{- if and $hasField (not (and $isApplied $wasScaled .spec.replicas)) }}{{ .spec.replicas | max $values.autoscaling.min | min $values.autoscaling.max }}{{ end -}}
{{- else -}}
{{- if lookup "apps/v1" $values.kind .Release.Namespace "" }}{{ $values.autoscaling.min }}{{ end -}}
{{- end -}}
{{- end -}}
