{{/*
Called with a dict of `root`, `component` and its `config`. Appends the stages `redact` and `delete` of the other
workload, except those that it has itself, under the same name or another. Gives every hash the same key.
*/}}
{{- define "bulkhead.addHidingStages" -}}
{{- $stages := .config.process | default list -}}
{{- $other := index .root.Values (ternary "collector" "gateway" (eq .component "gateway")) -}}
{{- $names := list -}}
{{- $settings := list -}}
{{- range $stages -}}
{{- $names = append $names .name -}}
{{- $settings = append $settings (omit . "name" | toJson) -}}
{{- end -}}
{{- range ($other.config).process | default list | deepCopy -}}
{{- if and (or .redact .delete) (not (has .name $names)) (not (has (omit . "name" | toJson) $settings)) -}}
{{- $stages = append $stages . -}}
{{- end -}}
{{- end -}}
{{- range $stages -}}
{{- if and (kindIs "map" .redact) (eq (toString .redact.with) "hash") (not .redact.key_file) (include "bulkhead.secret" $.root) -}}
{{- $_ := set .redact "key_file" "/etc/bulkhead/secret/hash-key" -}}
{{- end -}}
{{- end -}}
{{- if $stages }}{{ $_ := set .config "process" $stages }}{{ end -}}
{{- end -}}
