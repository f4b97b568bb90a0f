{{/* With `collector.sendThroughGateway`, each collector is an edge of the gateway pods, which deliver its records. */}}

{{/* Returns the name of the Secret with the certificate of both sides, or nothing if the collectors send directly. */}}
{{- define "bulkhead.edgeSecret" -}}
{{- $wanted := toString .Values.collector.sendThroughGateway -}}
{{- $isAutomatic := and (eq $wanted "auto") (not (include "bulkhead.whyDirect" .)) -}}
{{- if and .Values.collector.enabled (or (eq $wanted "true") $isAutomatic) -}}
{{- .Values.collector.edgeSecret | default (printf "%s-edge" (include "bulkhead.fullname" .)) -}}
{{- end -}}
{{- end -}}

{{/*
Returns why `auto` leaves the collectors sending directly, or nothing. It does so whenever a backend might get other
records through the gateway pods. Only values are read, because the configurations depend on the result.
*/}}
{{- define "bulkhead.whyDirect" -}}
{{- $values := deepCopy (dict "send" .Values.send "gateway" .Values.gateway.config "collector" .Values.collector.config) -}}
{{- include "bulkhead.removeNulls" $values -}}
{{- $shared := toJson $values.send -}}
{{- $hasSameVariables := eq (toJson (pick .Values.gateway "extraEnv" "envFrom")) (toJson (pick .Values.collector "extraEnv" "envFrom")) -}}
{{- $hasOwnBackend := false -}}
{{- range omit (($values.collector).send | default dict) "prometheus" }}{{ if . }}{{ $hasOwnBackend = true }}{{ end }}{{ end -}}
{{- if not .Values.gateway.enabled -}}
the release has no gateway pods
{{- else if $hasOwnBackend -}}
collector.config.send has a backend; move it to the top-level send
{{- else if not $values.send -}}
the top-level send has no destination
{{- else if or .Values.gateway.existingConfigMap .Values.collector.existingConfigMap -}}
the chart cannot read existingConfigMap
{{- else if hasKey (($values.gateway).receive | default dict) "edge" -}}
the gateway pods use receive.edge for other edges
{{- else if or (regexMatch "\\$\\{(K8S_NODE_NAME|HOSTNAME|POD_NAME[^S]|POD_IP)" $shared) (and (contains "${" $shared) (not $hasSameVariables)) -}}
the top-level send has variables whose values differ in the gateway pods
{{- else if include "bulkhead.otherRecipients" $values -}}
{{- include "bulkhead.otherRecipients" $values -}}
{{- else if not (or .Values.collector.edgeSecret (lookup "v1" "Namespace" "" "kube-system")) -}}
Helm cannot generate a certificate without access to the cluster; set collector.edgeSecret
{{- end -}}
{{- end -}}

{{/*
Called with a dict of the shared `send`, and the `gateway`'s and the `collector`'s configuration. Returns how the gateway
pods' destinations for the signals of the collectors differ from the shared ones, or nothing.
*/}}
{{- define "bulkhead.otherRecipients" -}}
{{- $collector := .collector | default dict -}}
{{- $signals := list -}}
{{- if $collector.logs }}{{ $signals = append $signals "logs" }}{{ end -}}
{{- if $collector.profiles }}{{ $signals = append $signals "profiles" }}{{ end -}}
{{- /* The collectors' own metrics are welcome at any backend, because the alerts need them. */ -}}
{{- if omit ($collector.scrape | default dict) "self" }}{{ $signals = append $signals "metrics" }}{{ end -}}
{{- if $collector.receive }}{{ $signals = list "logs" "metrics" "traces" "profiles" }}{{ end -}}
{{- $usual := dict "loki" (list "logs") "remote_write" (list "metrics") "prometheus" (list "metrics") "pyroscope" (list "profiles") "archive" (list "logs" "traces") "otlp" (list "logs" "metrics" "traces") "kafka" (list "logs" "metrics" "traces") "edge" (list "logs" "metrics" "traces" "profiles") -}}
{{- $why := "" -}}
{{- range $kind, $destinations := (.gateway).send -}}
{{- range $name, $destination := $destinations -}}
{{- $twin := dig $kind $name nil $.send -}}
{{- $getsMore := false -}}
{{- range $destination.signals | default (get $usual $kind) }}{{ if has . $signals }}{{ $getsMore = true }}{{ end }}{{ end -}}
{{- if and $twin (not (deepEqual $twin $destination)) -}}
{{- $why = printf "gateway.config.send.%s.%s replaces the shared destination of that name" $kind $name -}}
{{- else if and $getsMore (not $twin) (not (and (kindIs "map" $destination.where) (hasKey $destination.where "source"))) -}}
{{- $why = printf "gateway.config.send.%s.%s would get their records too; give it a `where` on `source`" $kind $name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if not (hasKey (.gateway | default dict) "local_view") }}{{ $why = $why | default "the gateway pods have no local_view, and so may refuse a signal" }}{{ end -}}
{{- $why -}}
{{- end -}}

{{/* Called with a dict of `root` and the gateway pods' `config`, to which it adds the listener. */}}
{{- define "bulkhead.addEdgeListener" -}}
{{- $tls := dict "cert_file" "/etc/bulkhead/edge/tls.crt" "key_file" "/etc/bulkhead/edge/tls.key" "client_ca_file" "/etc/bulkhead/edge/ca.crt" -}}
{{- $_ := merge .config (dict "receive" (dict "edge" (dict "tls" $tls "max_connections" 10000))) -}}
{{- /* The gateway that delivers a line of a file chooses its labels. */ -}}
{{- $logs := (.root.Values.collector.config).logs | default dict -}}
{{- if hasKey ($logs.pods | default dict) "labels" }}{{ $_ := merge .config (dict "logs" (dict "pods" (pick $logs.pods "labels"))) }}{{ end -}}
{{- range $name, $files := $logs.files -}}
{{- with ($files).labels }}{{ $_ := merge $.config (dict "logs" (dict "files" (dict $name (dict "labels" .)))) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Called with a dict of `root` and a collector's `config`, to which it adds the destination. */}}
{{- define "bulkhead.addEdgeDestination" -}}
{{- $listen := (((.root.Values.gateway.config).receive).edge).listen | default "0.0.0.0:4319" -}}
{{- $edge := dict "endpoint" (printf "%s:%s" (include "bulkhead.replicasHost" .root) (include "bulkhead.port" $listen)) -}}
{{- $_ := set $edge "tls" (dict "cert_file" "/etc/bulkhead/edge/tls.crt" "key_file" "/etc/bulkhead/edge/tls.key" "ca_file" "/etc/bulkhead/edge/ca.crt") -}}
{{- if (.config.fleet).allow_queries }}{{ $_ := set $edge "allow_queries" true }}{{ end -}}
{{- $_ := merge .config (dict "send" (dict "edge" (dict "gateway" $edge))) -}}
{{- /* A collector cannot see that a destination of the gateway pods depends on the pod. */ -}}
{{- $replicas := include "bulkhead.config" (dict "root" .root "component" "gateway") | fromYaml -}}
{{- $hasRules := or .root.Values.gateway.existingConfigMap (regexMatch "\"where\":|\"tenant\":\\{" (toJson $replicas.send)) -}}
{{- if and $hasRules (hasKey .config "kubernetes") (not (hasKey .config.kubernetes "always_wait_for_pods")) -}}
{{- $_ := set .config.kubernetes "always_wait_for_pods" true -}}
{{- end -}}
{{- end -}}

{{/*
Called with a dict of `root` and a collector's `config`, from which it removes the destinations that the gateway pods have
too. It fails if a backend would get other records than before, or would still lose them with the node.
*/}}
{{- define "bulkhead.leaveToReplicas" -}}
{{- $send := .config.send | default dict -}}
{{- $logs := .config.logs | default dict -}}
{{- $hasOtlpLogs := or (pick (.config.receive | default dict) "otlp" "kafka" | empty | not) (hasKey $logs "journal") (hasKey $logs "journals") -}}
{{- $hasSameVariables := eq (toJson (pick .root.Values.gateway "extraEnv" "envFrom")) (toJson (pick .root.Values.collector "extraEnv" "envFrom")) -}}
{{- range $kind, $destinations := ternary (omit $send "edge" "prometheus") dict .root.Values.gateway.enabled -}}
{{- $replicas := dig "send" $kind dict (include "bulkhead.config" (dict "root" $.root "component" "gateway") | fromYaml) -}}
{{- $others := deepCopy $replicas -}}
{{- range $name, $destination := $destinations -}}
{{- $own := include "bulkhead.comparable" (list $destination $hasOtlpLogs) -}}
{{- $twin := "" -}}
{{- range $key, $_ := $replicas }}{{ if eq $own (include "bulkhead.comparable" (list . $hasOtlpLogs)) }}{{ $twin = $key }}{{ end }}{{ end -}}
{{- $refusal := printf "with collector.sendThroughGateway the gateway pods deliver all records, but %%s collector.config.send.%s.%s: %%s" $kind $name -}}
{{- if regexMatch "\\$\\{(K8S_NODE_NAME|HOSTNAME|POD_NAME[^S]|POD_IP)" $own -}}
{{- fail (printf $refusal "they have other values for the variables of" "set that label in a stage of collector.config.process, and move the destination to the top-level send") -}}
{{- else if or (not $twin) (and (contains "${" $own) (not $hasSameVariables)) -}}
{{- fail (printf $refusal "they lack, or have other settings or variables for," "move it to the top-level send, under a name that gateway.config.send does not have, and give the gateway its variables and volumes. Then give each destination of this kind a `where` for its records") -}}
{{- end -}}
{{- $_ := unset $others $twin -}}
{{- end -}}
{{- range $name, $other := $others -}}
{{- if and $destinations (not $other.where) (ne $kind "otlp") -}}
{{- fail (printf "with collector.sendThroughGateway, the gateway pods' send.%s.%s would also get the records of the collector pods: give it a `where`, or delete collector.config.send.%s if that is intended" $kind $name $kind) -}}
{{- end -}}
{{- end -}}
{{- $_ := unset $send $kind -}}
{{- end -}}
{{- end -}}

{{/* Called with a list of a destination, and of whether the keys for logs in the form of OTLP matter. */}}
{{- define "bulkhead.comparable" -}}
{{- ternary (first .) (omit (first .) "line" "attribute_labels") (last .) | toJson | replace "\"off\"" "false" -}}
{{- end -}}

{{- define "bulkhead.validate.edge" -}}
{{- if not .Values.gateway.enabled -}}
{{- fail "collector.sendThroughGateway needs the gateway of this release: set gateway.enabled, or name another gateway in collector.config.send.edge" -}}
{{- end -}}
{{- if (((.Values.gateway.config).receive).edge).tls -}}
{{- fail "collector.sendThroughGateway uses the listener receive.edge, which has its own certificate here: remove that value, and name the listener in collector.config.send.edge" -}}
{{- end -}}
{{- if kindIs "map" (((.Values.gateway.config).receive).edge).join -}}
{{- fail "collector.sendThroughGateway opens the listener receive.edge only to the collectors, so no edge could join: remove receive.edge.join, or install a second release as the core" -}}
{{- end -}}
{{- if not (or .Values.collector.edgeSecret (lookup "v1" "Namespace" "" "kube-system")) -}}
{{- fail (printf "collector.sendThroughGateway needs a certificate. Without access to the cluster, a generated one would change at every rendering: set collector.edgeSecret to a Secret with ca.crt, and with tls.crt and tls.key for %s" (include "bulkhead.replicasHost" .)) -}}
{{- end -}}
{{- end -}}
