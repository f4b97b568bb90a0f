{{- /*
Rejects an empty section whose defaults the templates need. YAML reads it as null, for which Helm removes the defaults.
Helm renders deeper files first, in reverse order of their names, so this file fails before another one reads a nil.
*/ -}}
{{- $needed := list "global" "images" "images.gateway" "monitoring" "gateway" "collector" -}}
{{- $needed = concat $needed (list "gateway.config" "gateway.rbac" "gateway.service") -}}
{{- if (.Values.gateway).enabled -}}
{{- range list "autoscaling" "cluster" "ingress" "networkPolicy" "podDisruptionBudget" "serviceAccount" "storage" -}}
{{- $needed = append $needed (print "gateway." .) -}}
{{- end -}}
{{- end -}}
{{- if (.Values.collector).enabled -}}
{{- $needed = append $needed "images.probe" -}}
{{- range list "networkPolicy" "probe" "rbac" "serviceAccount" "storage" -}}
{{- $needed = append $needed (print "collector." .) -}}
{{- end -}}
{{- end -}}
{{- range $path := $needed -}}
{{- $section := $.Values -}}
{{- range splitList "." $path }}{{ $section = index $section . }}{{ end -}}
{{- if kindIs "invalid" $section -}}
{{- $fix := "delete that line from your values, and each section that this leaves empty" -}}
{{- fail (printf "%s is empty or null, which removes its defaults: %s" $path $fix) -}}
{{- end -}}
{{- end -}}
