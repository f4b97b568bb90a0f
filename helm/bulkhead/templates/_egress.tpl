{{/* Derives the connections that a workload opens from its configuration. Each definition returns a YAML list of rules. */}}

{{/*
Called with a dict of `root` and `address`, which is a URL or `HOST:PORT`. A policy sees a connection after its Service
has been replaced by a pod, whose port may differ, so a Service allows its whole namespace. A policy cannot name other
hosts, so they allow their port on any address.
*/}}
{{- define "bulkhead.egressTo" -}}
{{- $address := toString .address | replace "${POD_NAMESPACE}" .root.Release.Namespace -}}
{{- $isSrv := hasPrefix "dnssrv+" $address -}}
{{- $address = regexReplaceAll "^dns[a-z0-9]*\\+(_[^.]*\\.)*" $address "" -}}
{{- $authority := regexReplaceAll "^([a-z0-9]+://)?([^/@]*@)?([^/?]*).*$" $address "${3}" -}}
{{- $host := regexReplaceAll ":[0-9]+$" $authority "" | trimSuffix "." -}}
{{- $port := regexFind ":[0-9]+$" $authority | trimPrefix ":" | default (ternary "443" "80" (or (hasPrefix "https:" $address) (eq (toString .scheme) "https"))) -}}
{{- $ports := printf "[ { port: %s, protocol: %s } ]" $port (.protocol | default "TCP") -}}
{{- $parts := splitList "." $host -}}
{{- $lacksPort := and (contains "${" $authority) (not (regexMatch ":[0-9]+$" $authority)) -}}
{{- if or $lacksPort (and $isSrv (not (regexMatch "\\.svc(\\.|$)" $host))) -}}
{{- if not .root.Values.egress.extraRules -}}
{{- fail (printf "egress.enabled cannot derive a rule from the address %s: add one to egress.extraRules" .address) -}}
{{- end -}}
{{- else if regexMatch "^(localhost|127\\.[0-9.]+|\\[::1\\])$" $host -}}
{{- else if regexMatch "^[0-9.]+$" $host }}
- { to: [ { ipBlock: { cidr: {{ $host }}/32 } } ], ports: {{ $ports }} }
{{- else if regexMatch "^[-a-z0-9]+$" $host }}
- to: [ { podSelector: {} } ]
{{- else if regexMatch "^([-a-z0-9]+\\.){2,3}svc(\\.|$)" $host }}
{{- $namespace := regexReplaceAll "^.*?([-a-z0-9]+)\\.svc(\\..*)?$" $host "${1}" }}
- to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ quote $namespace }} } } } ]
{{- else }}
- ports: {{ $ports }}
{{- /* `loki.monitoring` may be a Service too. */}}
{{- if and (eq (len $parts) 2) (regexMatch "^[-a-z0-9]+$" (last $parts)) }}
- to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ last $parts | quote }} } } } ]
{{- end }}
{{- end }}
{{- end -}}

{{/* Called with a dict of `root` and `client`, which is a destination or a job. Covers how it connects and signs in. */}}
{{- define "bulkhead.egressOfClient" -}}
{{- $client := .client | default dict -}}
{{- $addresses := concat (list $client.url $client.endpoint ($client.oauth2).token_url) ($client.targets | default list) -}}
{{- if regexMatch "://" (toString $client.proxy) }}{{ $addresses = append $addresses $client.proxy }}{{ end -}}
{{- with $client.azuread -}}
{{- $addresses = append $addresses (ternary "169.254.169.254:80" "https://login.microsoftonline.com" (hasKey . "managed_identity")) -}}
{{- end -}}
{{- range compact $addresses }}
{{ include "bulkhead.egressTo" (dict "root" $.root "address" . "scheme" $client.scheme) }}
{{- end }}
{{- end -}}

{{/* Called with a dict of `root` and `client`, which is an entry of `send.edge`. */}}
{{- define "bulkhead.egressOfEdge" -}}
{{- $transport := toString .client.transport -}}
{{- if and .client.endpoint (ne $transport "tcp") }}
{{ include "bulkhead.egressTo" (dict "root" .root "address" .client.endpoint "protocol" "UDP") }}
{{- end }}
{{- if ne $transport "udp" }}
{{- $overTcp := dict "endpoint" (.client.tcp_endpoint | default .client.endpoint) "proxy" .client.proxy }}
{{ include "bulkhead.egressOfClient" (dict "root" .root "client" $overTcp) }}
{{- end }}
{{- end -}}

{{/* Called with a dict of `root` and `client`, which is an entry of `send.archive`. Its `url` names no host. */}}
{{- define "bulkhead.egressOfArchive" -}}
{{- if not (hasPrefix "file:" (toString .client.url)) -}}
{{- $client := merge (omit .client "url") (dict "endpoint" "https://public.cloud.invalid") -}}
{{- /* Without an access key, a web identity may be exchanged. */ -}}
{{- if and (hasPrefix "s3:" (toString .client.url)) (not (.client.aws).access_key_id) -}}
{{- $_ := set $client "url" ((.client.aws).sts_endpoint | default "https://public.cloud.invalid") -}}
{{- end }}
{{ include "bulkhead.egressOfClient" (dict "root" .root "client" $client) }}
{{- end }}
{{- end -}}

{{/*
Called with a dict of `root` and `client`, which is an entry of `send.kafka` or `receive.kafka`. A broker names further
brokers, so an IP address allows its port on any address.
*/}}
{{- define "bulkhead.egressOfKafka" -}}
{{- $brokers := list -}}
{{- range .client.brokers }}{{ $brokers = append $brokers (regexReplaceAll "^[0-9.]+:" . "other.brokers.invalid:") }}{{ end -}}
{{- with (.client.event_hubs).namespace }}{{ $brokers = list (print "public.cloud.invalid" (regexFind ":[0-9]+$" . | default ":9093")) }}{{ end }}
{{ include "bulkhead.egressOfClient" (dict "root" .root "client" (merge (dict "targets" $brokers) .client)) }}
{{- end -}}

{{/* Called with a dict of `root` and `component`. The list may repeat rules. */}}
{{- define "bulkhead.egress" -}}
{{- $root := .root -}}
{{- $config := include "bulkhead.config" . | fromYaml -}}
{{- $scrape := $config.scrape | default dict -}}
{{- /* The resolver may run in pods or on the node. */ -}}
- ports: [ { port: 53, protocol: UDP }, { port: 53, protocol: TCP } ]
{{- if hasKey $config "kubernetes" }}
- ports: [ { port: 443, protocol: TCP }, { port: 6443, protocol: TCP } ]
  {{- with $root.Values.egress.apiServer }}
  to: [ {{ range . }}{ ipBlock: { cidr: {{ quote . }} } }, {{ end }} ]
  {{- end }}
{{- end }}
{{- if $root.Values.gateway.enabled }}
- to: [ { podSelector: { matchLabels: {{ include "bulkhead.selector" (dict "root" $root "component" "gateway") | fromYaml | toJson }} } } ]
{{- end }}
{{- range $kind, $destinations := $config.send }}
{{- range $destinations }}
{{- if not (hasPrefix (include "bulkhead.replicasHost" $root) (toString .endpoint)) }}
{{- $ofKind := get (dict "edge" "bulkhead.egressOfEdge" "archive" "bulkhead.egressOfArchive" "kafka" "bulkhead.egressOfKafka") $kind }}
{{ include ($ofKind | default "bulkhead.egressOfClient") (dict "root" $root "client" .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range ($config.receive).kafka }}
{{ include "bulkhead.egressOfKafka" (dict "root" $root "client" .) }}
{{- end }}
{{- $clients := list (((index $root.Values .component).config).fleet) }}
{{- range list $scrape.static $scrape.http (($config.profiles).pull).static }}
{{- range . }}{{ $clients = append $clients . }}{{ end }}
{{- end }}
{{- range $clients }}
{{ include "bulkhead.egressOfClient" (dict "root" $root "client" .) }}
{{- end }}
{{- $discovers := pick $scrape "servicemonitors" "podmonitors" "probes" "scrapeconfigs" "annotated_pods" "files" "http" }}
{{- $nodePorts := list }}
{{- range $name, $job := $scrape.kubernetes }}
{{- if eq (toString $job.role) "node" }}{{ $nodePorts = list 10250 }}{{ else }}{{ $_ := set $discovers $name true }}{{ end }}
{{- end }}
{{- if or $discovers (hasKey ($config.profiles | default dict) "pull") (include "bulkhead.hasUnseenConfig" .) }}
- to: [ { namespaceSelector: {} } ]
{{- end }}
{{- /* The monitors of kube-prometheus-stack reach etcd, the node exporter, kube-proxy, kubelets and the control plane. */}}
{{- if hasKey $scrape "servicemonitors" }}{{ $nodePorts = list 2381 9100 10249 10250 10257 10259 }}{{ end }}
{{- with $nodePorts }}
- ports: [ {{ range . }}{ port: {{ . }}, protocol: TCP }, {{ end }} ]
{{- end }}
{{- with $root.Values.egress.extraRules }}
{{ toYaml . }}
{{- end }}
{{- end -}}
