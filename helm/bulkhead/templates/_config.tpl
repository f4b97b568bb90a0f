{{/*
Builds the gateway's configuration from the user's values and the settings that the chart derives. The user's keys take
precedence. They are detected with `hasKey`, because the merge functions treat `false` as absent.
*/}}

{{/* Returns the configuration as YAML, including the shared `send`. Called with a dict of `root` and `component`. */}}
{{- define "bulkhead.config" -}}
{{- $root := .root -}}
{{- $gateway := eq .component "gateway" -}}
{{- $config := deepCopy (index $root.Values .component "config" | default dict) -}}
{{- include "bulkhead.removeNulls" $config -}}
{{- $workload := dict "root" $root "component" .component "config" $config -}}
{{- include "bulkhead.addRecommended" $workload -}}
{{- include "bulkhead.addHidingStages" $workload -}}
{{- $hasEdges := include "bulkhead.edgeSecret" $root -}}
{{- $http := $config.http | default dict -}}
{{- if not (hasKey $http "auth") -}}
{{- /* A collector pod, and any pod without a Secret, has a token of its own, which exists only on its volume. */ -}}
{{- $token := ternary "/etc/bulkhead/secret/page-token" "/var/lib/bulkhead/token" (and $gateway (ne (include "bulkhead.secret" $root) "")) -}}
{{- $_ := set $http "auth" (dict "bearer_file" $token) -}}
{{- /* No pod sends this token, and a port-forward is encrypted. */ -}}
{{- if not (or (hasKey $http "tls") (hasKey $http "allow_cleartext")) }}{{ $_ := set $http "allow_cleartext" true }}{{ end -}}
{{- end -}}
{{- if and $hasEdges (not $gateway) }}{{ include "bulkhead.leaveToReplicas" $workload }}{{ end -}}
{{- $send := $config.send | default dict -}}
{{- $shared := deepCopy ($root.Values.send | default dict) -}}
{{- include "bulkhead.removeNulls" $shared -}}
{{- if and $hasEdges (not $gateway) }}{{ $shared = dict }}{{ end -}}
{{- range $kind, $entries := $shared -}}
{{- $destinations := get $send $kind | default dict -}}
{{- range $name, $entry := $entries -}}
{{- if not (hasKey $destinations $name) }}{{ $_ := set $destinations $name $entry }}{{ end -}}
{{- end -}}
{{- $_ := set $send $kind $destinations -}}
{{- end -}}
{{- if $send }}{{ $_ := set $config "send" $send }}{{ end -}}
{{- if and $root.Values.metadata (hasKey $config "kubernetes") (not (hasKey $config.kubernetes "metadata")) -}}
{{- $_ := set $config.kubernetes "metadata" $root.Values.metadata -}}
{{- end -}}
{{- if and $gateway (hasKey $config "kubernetes") (not (hasKey $config.kubernetes "collectors")) -}}
{{- with include "bulkhead.expectedCollectors" $root | fromYaml }}{{ $_ := set $config.kubernetes "collectors" . }}{{ end -}}
{{- end -}}
{{- $storage := $config.storage | default dict -}}
{{- $_ := set $storage "path" "/var/lib/bulkhead" -}}
{{- $node := $config.node | default dict -}}
{{- $listeners := dict -}}
{{- include "bulkhead.findListeners" (list $config $listeners) -}}
{{- $overHttp := list -}}
{{- range $listener := $listeners.all -}}
{{- if .receiver.requests -}}
{{- $overHttp = append $overHttp .settings -}}
{{- range .receiver.ports }}{{ if and .default (not (hasKey $listener.settings .key)) }}{{ $_ := set $listener.settings .key .default }}{{ end }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if hasKey ($config.scrape | default dict) "self" -}}
{{- /* The alerts tell releases of the same name apart by this label. */ -}}
{{- if not (hasKey $config.scrape.self "labels") }}{{ $_ := set $config.scrape.self "labels" (dict "namespace" $root.Release.Namespace) }}{{ end -}}
{{- end -}}
{{- $logs := $config.logs | default dict -}}
{{- if $gateway -}}
{{- if not (hasKey $node "name") }}{{ $_ := set $node "name" "${POD_NAME}" }}{{ end -}}
{{- if $root.Values.gateway.readToken }}{{ $_ := set $http "read_token_file" "/etc/bulkhead/secret/read-token" }}{{ end -}}
{{- if and (include "bulkhead.collectorsReport" $root) (not (hasKey $http "fleet_key_file")) }}{{ $_ := set $http "fleet_key_file" "/etc/bulkhead/secret/fleet-key" }}{{ end -}}
{{- if not (contains "shutdown_delay" (toJson $overHttp)) -}}
{{- /* A Service sends requests to a terminating pod until every kube-proxy has updated its rules. */ -}}
{{- range $overHttp }}{{ $_ := set . "shutdown_delay" "5s" }}{{ end -}}
{{- end -}}
{{- range $listeners.all -}}
{{- /* A new replica gets its share of lasting connections before the autoscaler judges its effect. */ -}}
{{- if and (eq (toString .receiver.requests) "connection") (not (hasKey .settings "max_connection_age")) }}{{ $_ := set .settings "max_connection_age" "90s" }}{{ end -}}
{{- /* A sender over UDP stays with its replica until that one has failed its readiness checks. */ -}}
{{- if and (include "bulkhead.port" .settings.udp) (not (hasKey .settings "shutdown_delay")) }}{{ $_ := set .settings "shutdown_delay" "10s" }}{{ end -}}
{{- end -}}
{{- if and (hasKey $logs "events") (not (hasKey $logs.events "lease")) -}}
{{- $_ := set $logs.events "lease" (printf "%s-events" (include "bulkhead.fullname" $root)) -}}
{{- end -}}
{{- if include "bulkhead.scrapesKubelets" $root }}{{ include "bulkhead.addKubeletJobs" (list $root.Values.gateway.kubelet $config) }}{{ end -}}
{{- include "bulkhead.trustStacks" $workload -}}
{{- $size := $root.Values.gateway.storage.size -}}
{{- if not (hasKey $storage "max") }}{{ $_ := set $storage "max" (printf "%dMiB" (div (mul 9 (include "bulkhead.mebibytes" $size | int64)) 10)) }}{{ end -}}
{{- if ne $root.Values.gateway.storage.type "claim" }}{{ $_ := set $storage "ephemeral" true }}{{ end -}}
{{- $namespace := $root.Release.Namespace -}}
{{- $hosts := list -}}
{{- range list (include "bulkhead.uiService" $root) ($root.Values.gateway.formerService).name | compact -}}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . $namespace) (printf "%s.%s.svc" . $namespace) (printf "%s.%s.svc.cluster.local" . $namespace)) -}}
{{- end -}}
{{- if $root.Values.gateway.ingress.enabled }}{{ $hosts = append $hosts $root.Values.gateway.ingress.host }}{{ end -}}
{{- if ($root.Values.gateway.httpRoute).enabled }}{{ $hosts = append $hosts $root.Values.gateway.httpRoute.host }}{{ end -}}
{{- $_ := set $http "hosts" (concat $hosts ($http.hosts | default list) | uniq) -}}
{{- if include "bulkhead.clustered" $root -}}
{{- $cluster := $config.cluster | default dict -}}
{{- $join := list (printf "dns+%s-cluster.%s.svc.cluster.local." (include "bulkhead.fullname" $root) $namespace) -}}
{{- if and (eq (toString (dig "kubernetes" "api" "auto" $config)) "auto") (not (dig "kubernetes" "kubeconfig" "" $config)) -}}
{{- $selector := include "bulkhead.selector" . | replace ": " "=" | replace "\n" "," -}}
{{- $join = prepend $join (printf "kubernetes+%s/%s" $namespace $selector) -}}
{{- end -}}
{{- if not (hasKey $cluster "name") }}{{ $_ := set $cluster "name" (include "bulkhead.fullname" $root) }}{{ end -}}
{{- if not (hasKey $cluster "join") }}{{ $_ := set $cluster "join" $join }}{{ end -}}
{{- if not (hasKey $cluster "key_file") }}{{ $_ := set $cluster "key_file" "/etc/bulkhead/secret/cluster-key" }}{{ end -}}
{{- $_ := set $config "cluster" $cluster -}}
{{- end -}}
{{- else -}}
{{- if not (hasKey $node "name") }}{{ $_ := set $node "name" "${K8S_NODE_NAME}" }}{{ end -}}
{{- if not (hasKey $storage "max") }}{{ $_ := set $storage "max" $root.Values.collector.storage.max }}{{ end -}}
{{- /* A change of sendThroughGateway replaces the destinations of a collector. */ -}}
{{- if not (hasKey $storage "reroute_backlog") }}{{ $_ := set $storage "reroute_backlog" true }}{{ end -}}
{{- $_ := set $config "probe" (dict "socket" "/run/bulkhead/probe.sock") -}}
{{- range concat (values (pick $logs "journal")) (values ($logs.journals | default dict)) -}}
{{- if not (hasKey . "directory") }}{{ $_ := set . "directory" (include "bulkhead.journalMount" $config) }}{{ end -}}
{{- end -}}
{{- if include "bulkhead.collectorsReport" $root -}}
{{- $gatewayHttp := $root.Values.gateway.config.http -}}
{{- $scheme := ternary "http" "https" (empty $gatewayHttp.tls) -}}
{{- $url := printf "%s://%s:%s" $scheme (include "bulkhead.replicasHost" $root) (include "bulkhead.port" $gatewayHttp.listen) -}}
{{- $fleet := merge ($config.fleet | default dict) (dict "url" $url) -}}
{{- if not (or $fleet.key_file $fleet.bearer_file) }}{{ $_ := set $fleet "key_file" "/etc/bulkhead/secret/fleet-key" }}{{ end -}}
{{- $allowed := and (ne (toString $root.Values.collector.allowQueries) "false") (eq $fleet.url $url) -}}
{{- if and $allowed (not (hasKey $fleet "allow_queries")) }}{{ $_ := set $fleet "allow_queries" true }}{{ end -}}
{{- $_ := set $config "fleet" $fleet -}}
{{- end -}}
{{- if hasKey $config "kubernetes" -}}
{{- $kubernetes := $config.kubernetes | default dict -}}
{{- if not (hasKey $kubernetes "node") }}{{ $_ := set $kubernetes "node" "${K8S_NODE_NAME}" }}{{ end -}}
{{- $_ := set $config "kubernetes" $kubernetes -}}
{{- end -}}
{{- end -}}
{{- if $hasEdges }}{{ include (ternary "bulkhead.addEdgeListener" "bulkhead.addEdgeDestination" $gateway) $workload }}{{ end -}}
{{- $_ := set $config "http" $http -}}
{{- $_ := set $config "storage" $storage -}}
{{- $_ := set $config "node" $node -}}
{{- /* Helm parses `off` as false, but these keys need the string. */ -}}
{{- regexReplaceAll "(?m)^((?: |- )*(?:tls|proxy|grpc|http|udp|tcp|api|start_zeros|parse|multiline|level|time|trace_id|span_id)): false$" (toYaml $config) "${1}: \"off\"" -}}
{{- end -}}

{{/*
Called with a list of `gateway.kubelet` and a configuration, to which it adds the jobs `kubelet` and `cadvisor`. Their
labels are kube-prometheus-stack's, so that its dashboards work. The user's keys for a job take precedence.
*/}}
{{- define "bulkhead.addKubeletJobs" -}}
{{- $account := "/var/run/secrets/kubernetes.io/serviceaccount" -}}
{{- $scrape := (last .).scrape | default dict -}}
{{- $jobs := $scrape.kubernetes | default dict -}}
{{- range $name, $path := dict "kubelet" "/metrics" "cadvisor" "/metrics/cadvisor" -}}
{{- $job := dict "role" "node" "scheme" "https" "path" $path "honor_labels" true -}}
{{- $_ := set $job "auth" (dict "bearer_file" (printf "%s/token" $account)) -}}
{{- $_ := set $job "tls" (ternary (dict "ca_file" (printf "%s/ca.crt" $account)) (dict "insecure" true) (dig "verifyCertificate" true (first $))) -}}
{{- $_ := set $job "labels" (dict "job" "kubelet" "metrics_path" $path) -}}
{{- $_ := set $job "selectors" (list (dict "role" "node" "label" "type!=virtual-kubelet")) -}}
{{- $_ := set $job "relabel" (list (dict "source_labels" (list "__meta_kubernetes_node_name") "target_label" "node")) -}}
{{- /* cAdvisor's samples have their own timestamps, and would otherwise outlive their container by five minutes. */ -}}
{{- if eq $name "cadvisor" }}{{ $_ := set $job "track_timestamps_staleness" true }}{{ end -}}
{{- range $key, $value := get $jobs $name | default dict }}{{ $_ := set $job $key $value }}{{ end -}}
{{- $_ := set $jobs $name $job -}}
{{- end -}}
{{- $_ := set $scrape "kubernetes" $jobs -}}
{{- $_ := set (last .) "scrape" $scrape -}}
{{- end -}}

{{/* The workload's longest `shutdown_delay` in whole seconds, rounded up. A duration from a variable counts as 0. */}}
{{- define "bulkhead.shutdownDelaySeconds" -}}
{{- $config := include "bulkhead.config" . | fromYaml -}}
{{- $start := toDate "2006" "2000" -}}
{{- $seconds := 0 -}}
{{- $listeners := dict -}}
{{- include "bulkhead.findListeners" (list $config $listeners) -}}
{{- range $listeners.all -}}
{{- $delay := .settings.shutdown_delay | default "0s" | toString -}}
{{- $seconds = max $seconds (sub ($start | dateModify $delay | dateModify "999ms" | unixEpoch) (unixEpoch $start)) -}}
{{- end -}}
{{- $seconds -}}
{{- end -}}

{{/* Called with a collector's configuration. Returns the path at which the node's journal is mounted. */}}
{{- define "bulkhead.journalMount" -}}
{{- dig "logs" "journal" "directory" "/var/log/journal" . -}}
{{- end -}}

{{/* Removes the keys of a dict whose value is null, at every depth. */}}
{{- define "bulkhead.removeNulls" -}}
{{- range $key, $value := . -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $ $key }}{{ else if kindIs "map" $value }}{{ include "bulkhead.removeNulls" $value }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Lists the Secrets that a workload mounts: its own, and the other workload's if its configuration uses them. */}}
{{- define "bulkhead.secrets" -}}
{{- $config := include "bulkhead.config" . -}}
{{- $names := (index .root.Values .component).secrets | default list -}}
{{- range concat (.root.Values.gateway.secrets | default list) (.root.Values.collector.secrets | default list) -}}
{{- if regexMatch (printf "/etc/bulkhead/secrets/%s(/|\n|$)" (regexQuoteMeta .)) $config }}{{ $names = append $names . }}{{ end -}}
{{- end -}}
{{- toYaml (uniq $names) -}}
{{- end -}}

{{/* Converts a quantity such as `10Gi` to mebibytes. */}}
{{- define "bulkhead.mebibytes" -}}
{{- $number := regexFind "^[0-9]+" . | int64 -}}
{{- if hasSuffix "Ti" . }}{{ mul $number 1048576 }}{{ else if hasSuffix "Gi" . }}{{ mul $number 1024 }}{{ else }}{{ $number }}{{ end -}}
{{- end -}}

{{/* Returns the port of an address such as `0.0.0.0:4317`, or nothing for `off` and false. */}}
{{- define "bulkhead.port" -}}
{{- toString . | regexFind "[0-9]+$" -}}
{{- end -}}

{{/*
Returns a workload's listeners as a YAML list of name, port and protocol. The list is derived from the configuration, so
the Service, the NetworkPolicy and the pod always match it.
*/}}
{{- define "bulkhead.ports" -}}
{{- $config := include "bulkhead.config" . | fromYaml -}}
{{- $listeners := dict -}}
{{- include "bulkhead.findListeners" (list $config $listeners) -}}
- { name: http-metrics, port: {{ include "bulkhead.port" $config.http.listen }}, protocol: TCP, for: viewers }
{{- range $listener := $listeners.all }}
{{- $isForCollectors := and (eq .path "edge") (eq $.component "gateway") (ne (include "bulkhead.edgeSecret" $.root) "") }}
{{- range $port := .receiver.ports }}
{{- with include "bulkhead.port" (get $listener.settings .key | default .default) }}
{{- /* The name of a port has at most 15 characters, which a listener's name could exceed. */}}
{{- $name := ternary $port.name (printf "%s-%s" $port.name .) (empty $listener.receiver.isNamed) }}
- { name: {{ $name }}, port: {{ . }}, protocol: {{ $port.protocol }}, for: {{ ternary "collectors" "producers" $isForCollectors }}{{ with $port.app }}, app: {{ . }}{{ end }} }
{{- end }}
{{- end }}
{{- end }}
{{- range dig "send" "prometheus" dict $config }}
{{- with include "bulkhead.port" .listen }}
- { name: offer-{{ . }}, port: {{ . }}, protocol: TCP, for: viewers, app: http }
{{- end }}
{{- end }}
{{- range (index .root.Values .component).extraPorts }}
- { name: {{ .name }}, port: {{ .port }}, protocol: {{ .protocol | default "TCP" }}, for: producers }
{{- end }}
{{- if and (eq .component "gateway") (include "bulkhead.clustered" .root) }}
{{- if ne (dig "cluster" "transport" "udp-tcp" $config) "http" }}
{{- $gossip := include "bulkhead.port" (dig "cluster" "listen" "0.0.0.0:7946" $config) }}
- { name: gossip-tcp, port: {{ $gossip }}, protocol: TCP, for: members }
- { name: gossip-udp, port: {{ $gossip }}, protocol: UDP, for: members }
{{- end }}
- { name: hand-over, port: {{ dig "cluster" "hand_over_port" 7947 $config }}, protocol: UDP, for: members }
{{- end }}
{{- end -}}

{{/* Returns the replicas' `kubernetes.collectors`, if the collectors surely report to them under the names of their nodes. */}}
{{- define "bulkhead.expectedCollectors" -}}
{{- $values := .Values.collector -}}
{{- $isCustom := or $values.existingConfigMap (($values.config).fleet).url (($values.config).node).name -}}
{{- if and $values.enabled (include "bulkhead.collectorsReport" .) (not $isCustom) -}}
{{- $terms := ((($values.affinity).nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms -}}
{{- $usual := `[{"matchExpressions":[{"key":"type","operator":"NotIn","values":["virtual-kubelet"]}]}]` -}}
{{- $selector := omit ($values.nodeSelector | default dict) "kubernetes.io/os" -}}
namespace: {{ .Release.Namespace | quote }}
daemon_set: {{ include "bulkhead.collector.fullname" . }}
on_all_nodes: {{ and (not $selector) (or (not $terms) (eq (toJson $terms) $usual)) }}
{{- end -}}
{{- end -}}
