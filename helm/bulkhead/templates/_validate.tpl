{{/* Checks that the schema cannot express, such as combinations of values. Each error must suggest a fix. */}}
{{- define "bulkhead.validate" -}}
{{- $gateway := .Values.gateway -}}
{{- if not (or $gateway.enabled .Values.collector.enabled) -}}
{{- fail "no workload is enabled: set gateway.enabled or collector.enabled" -}}
{{- end -}}
{{- if and (.Values.workloadIdentity).tenantId (not .Values.workloadIdentity.clientId) -}}
{{- fail "workloadIdentity.tenantId has no effect without an identity: set workloadIdentity.clientId" -}}
{{- end -}}
{{- range $name, $image := .Values.images -}}
{{- if and (eq $image.tag "latest") (not $image.digest) -}}
{{- fail (printf "images.%s.tag is latest, which can change without notice: set a version or a digest" $name) -}}
{{- end -}}
{{- end -}}
{{- range $component := list "gateway" "collector" -}}
{{- $values := index $.Values $component -}}
{{- if $values.enabled -}}
{{- $config := deepCopy ($values.config | default dict) -}}
{{- include "bulkhead.removeNulls" $config -}}
{{- include "bulkhead.validate.secrets" (dict "root" $ "component" $component) -}}
{{- include "bulkhead.validate.identity" (dict "root" $ "component" $component) -}}
{{- include "bulkhead.validate.formerService" (dict "root" $ "component" $component "config" $config) -}}
{{- $http := $config.http | default dict -}}
{{- $listen := toString ($http.listen | default "127.0.0.1:12345") -}}
{{- if or (hasPrefix "127." $listen) (hasPrefix "localhost" $listen) (hasPrefix "[::1]" $listen) -}}
{{- fail (printf "%s.config.http.listen is %s, which the kubelet's health checks cannot reach: use 0.0.0.0:12345" $component $listen) -}}
{{- end -}}
{{- if not (include "bulkhead.port" $listen) -}}
{{- fail (printf "%s.config.http.listen is %s: the port must be a number, because the Service needs it too" $component $listen) -}}
{{- end -}}
{{- if dig "tls" "client_ca_file" "" $http -}}
{{- fail (printf "%s.config.http.tls.client_ca_file would block the kubelet's health checks, which present no client certificate: use http.auth instead" $component) -}}
{{- end -}}
{{- $listeners := dict -}}
{{- include "bulkhead.findListeners" (list $config $listeners) -}}
{{- $addresses := dict -}}
{{- range $listener := $listeners.all -}}
{{- /* The other receivers of a replica may listen on loopback. */ -}}
{{- if has .receiver.key (list "loki" "syslog") -}}
{{- range .receiver.ports }}{{ $_ := set $addresses (printf "%s.%s" $listener.path .key) (get $listener.settings .key) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- range $key, $address := $addresses -}}
{{- if and $address (not (regexMatch "^(off|(0\\.0\\.0\\.0|\\[::\\]|.*\\}\\]?):[0-9]+)$" (toString $address))) -}}
{{- fail (printf "%s.config.receive.%s is %s, which the Service cannot reach: use 0.0.0.0 and the number of a port" $component $key $address) -}}
{{- end -}}
{{- end -}}
{{- if hasKey ($config.logs | default dict) "docker" -}}
{{- fail (printf "%s.config.logs.docker is for machines without Kubernetes: use collector.config.logs.pods, and collector.probe.linkRoots on nodes with Docker" $component) -}}
{{- end -}}
{{- if dig "storage" "path" "" $config -}}
{{- fail (printf "%s.config.storage.path cannot be changed, because the chart mounts the volume at /var/lib/bulkhead: remove the key" $component) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if .Values.collector.enabled }}{{ include "bulkhead.validate.collector" . }}{{ end -}}
{{- if include "bulkhead.edgeSecret" . }}{{ include "bulkhead.validate.edge" . }}{{ end -}}
{{- if $gateway.enabled -}}
{{- include "bulkhead.validate.exposure" . -}}
{{- include "bulkhead.validate.claims" . -}}
{{- $config := deepCopy ($gateway.config | default dict) -}}
{{- include "bulkhead.removeNulls" $config -}}
{{- if not (or (kindIs "invalid" $gateway.podDisruptionBudget.minAvailable) (kindIs "invalid" $gateway.podDisruptionBudget.maxUnavailable)) -}}
{{- fail "gateway.podDisruptionBudget has both minAvailable and maxUnavailable: set only one of them" -}}
{{- end -}}
{{- if and (include "bulkhead.scrapesKubelets" .) (not (include "bulkhead.gatewayUsesApi" .)) -}}
{{- fail "gateway.kubelet.enabled discovers nodes through the Kubernetes API, which is disabled in gateway.config.kubernetes: set gateway.config.kubernetes={}" -}}
{{- end -}}
{{- $scaling := $gateway.autoscaling -}}
{{- $targets := include "bulkhead.scalingTargets" . | fromYaml -}}
{{- if and $scaling.enabled (gt (int $scaling.min) (int $scaling.max)) -}}
{{- fail (printf "gateway.autoscaling.min is %d and max is %d: min must not exceed max" (int $scaling.min) (int $scaling.max)) -}}
{{- end -}}
{{- $backlog := ($scaling.backlog).source | default "none" -}}
{{- if and $scaling.enabled (eq $backlog "keda") (not $scaling.backlog.prometheusUrl) $config.http.tls -}}
{{- fail "KEDA would connect to each replica by IP address, which the certificate in gateway.config.http.tls does not cover: set gateway.autoscaling.backlog.prometheusUrl" -}}
{{- end -}}
{{- if and ($scaling.backlog).triggerAuthentication (not $scaling.backlog.prometheusUrl) -}}
{{- fail "gateway.autoscaling.backlog.triggerAuthentication is for a Prometheus: set prometheusUrl beside it" -}}
{{- end -}}
{{- if and $scaling.enabled (not $targets.cpu) (not $targets.memory) (eq $backlog "none") -}}
{{- fail "gateway.autoscaling has no metric to scale on: set cpu, memory or backlog.source, or set gateway.autoscaling.enabled=false" -}}
{{- end -}}
{{- range $name := list "cpu" "memory" -}}
{{- if and $scaling.enabled (get $targets $name) (not (dig "requests" $name "" ($gateway.resources | default dict))) -}}
{{- fail (printf "gateway.autoscaling.%s is a percentage of the request, but gateway.resources.requests.%s is not set: set the request, or set the percentage to 0" $name $name) -}}
{{- end -}}
{{- end -}}
{{- $storage := $gateway.storage -}}
{{- if and (eq $storage.type "emptyDir") (not $storage.acceptLoss) -}}
{{- fail "gateway.storage.type is emptyDir, so acknowledged but undelivered data is lost with the pod unless another replica takes it over: set gateway.storage.acceptLoss=true to accept that, or use type=claim" -}}
{{- end -}}
{{- if and (eq $gateway.kind "Deployment") (eq $storage.type "claim") -}}
{{- fail "gateway.kind is Deployment, which cannot give each replica a persistent volume: set gateway.storage.type=ephemeral, or kind=StatefulSet" -}}
{{- end -}}
{{- $clustered := include "bulkhead.clustered" . -}}
{{- if and $clustered (not (include "bulkhead.secret" .)) -}}
{{- fail (printf "gateway.cluster is enabled but has no key. Without access to the cluster, a generated key would change at every rendering. Run `kubectl -n %s create secret generic bulkhead-keys --from-literal=cluster-key=$(openssl rand -hex 32) --from-literal=page-token=$(openssl rand -hex 32) --from-literal=fleet-key=$(openssl rand -hex 32) --from-literal=hash-key=$(openssl rand -hex 32)` and set existingSecret=bulkhead-keys" .Release.Namespace) -}}
{{- end -}}
{{- if hasKey ($config.cluster | default dict) "enabled" -}}
{{- fail "gateway.config.cluster.enabled is not supported, because the Service and the NetworkPolicy depend on it too: use gateway.cluster.enabled" -}}
{{- end -}}
{{- if and $clustered (eq (toString (dig "cluster" "hand_over_port" 7947 $config)) "0") -}}
{{- fail "gateway.config.cluster.hand_over_port is 0 (any free port), which the NetworkPolicy cannot allow: set a fixed port" -}}
{{- end -}}
{{- $maxReplicas := ternary $scaling.max $gateway.replicas $scaling.enabled | int -}}
{{- if and (not $clustered) (gt $maxReplicas 1) -}}
{{- $shared := list -}}
{{- $scrape := (include "bulkhead.config" (dict "root" . "component" "gateway") | fromYaml).scrape | default dict -}}
{{- range $job := list "servicemonitors" "podmonitors" "probes" "scrapeconfigs" "annotated_pods" -}}
{{- if and (hasKey $scrape $job) (ne (toString (dig "clustered" true (get $scrape $job | default dict))) "false") }}{{ $shared = append $shared (printf "scrape.%s" $job) }}{{ end -}}
{{- end -}}
{{- range $kind := list "static" "files" "kubernetes" "http" -}}
{{- range $name, $job := get $scrape $kind | default dict -}}
{{- if ne (toString (dig "clustered" true ($job | default dict))) "false" }}{{ $shared = append $shared (printf "scrape.%s.%s" $kind $name) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if and (hasKey ($config.profiles | default dict) "pull") (ne (toString (dig "profiles" "pull" "clustered" true $config)) "false") }}{{ $shared = append $shared "profiles.pull" }}{{ end -}}
{{- if $shared -}}
{{- fail (printf "without clustering, up to %d replicas would all scrape the same targets (%s): set existingSecret to provide a key for gateway.cluster, or run one replica" $maxReplicas (join ", " $shared)) -}}
{{- end -}}
{{- $full := include "bulkhead.config" (dict "root" . "component" "gateway") | fromYaml -}}
{{- $addsUp := or ($full.send).remote_write ($full.send).prometheus -}}
{{- $hasOtlp := or (hasKey ($full.receive | default dict) "otlp") (hasKey ($full.receive | default dict) "edge") -}}
{{- range ($full.receive).kafka }}{{ if (.topics).metrics }}{{ $hasOtlp = true }}{{ end }}{{ end -}}
{{- if and $addsUp $hasOtlp -}}
{{- fail (printf "without clustering, up to %d replicas would write their sums of OTLP deltas to the same series: set existingSecret to provide a key for gateway.cluster, or run one replica" $maxReplicas) -}}
{{- end -}}
{{- if contains "\"tail_sampling\":" (toJson $full.send) -}}
{{- fail (printf "without clustering, up to %d replicas would each sample a part of a trace: set existingSecret to provide a key for gateway.cluster, or run one replica" $maxReplicas) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "bulkhead.validate.secrets" -}}
{{- $mounts := include "bulkhead.configMounts" . | fromYamlArray -}}
{{- $config := include "bulkhead.config" . -}}
{{- $directories := regexFindAll "tenant_tokens: /etc/bulkhead/secrets/[^/ \n]+" $config -1 -}}
{{- range $found := concat (regexFindAll "/etc/bulkhead/secrets/[^/ \n]+/[-._a-zA-Z0-9]+" $config -1) $directories -}}
{{- $path := trimPrefix "tenant_tokens: " $found -}}
{{- $mounted := false -}}
{{- range $mounts }}{{ if hasPrefix (printf "%s/" (trimSuffix "/" .mountPath)) (printf "%s/" $path) }}{{ $mounted = true }}{{ end }}{{ end -}}
{{- if not $mounted -}}
{{- fail (printf "the %s's configuration refers to %s, which is not mounted: add %s to %s.secrets" $.component $path (index (splitList "/" $path) 4) $.component) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The chart cannot read an existing account, `envFrom` or `existingConfigMap`, so each may provide the identity. */}}
{{- define "bulkhead.validate.identity" -}}
{{- $values := index .root.Values .component -}}
{{- $hasIdentity := or (not $values.serviceAccount.create) $values.envFrom $values.existingConfigMap -}}
{{- $annotations := include "bulkhead.accountAnnotations" . | fromYaml -}}
{{- if get $annotations "azure.workload.identity/client-id" }}{{ $hasIdentity = true }}{{ end -}}
{{- range $values.extraEnv }}{{ if eq .name "AZURE_CLIENT_ID" }}{{ $hasIdentity = true }}{{ end }}{{ end -}}
{{- $config := include "bulkhead.config" . | fromYaml -}}
{{- $sections := dict "receive.kafka" ($config.receive).kafka -}}
{{- range $kind, $destinations := $config.send }}{{ $_ := set $sections (print "send." $kind) $destinations }}{{ end -}}
{{- range $section, $clients := $sections -}}
{{- range $name, $client := $clients -}}
{{- $identity := ($client.azuread).workload_identity -}}
{{- if and (kindIs "map" $identity) (not $identity.client_id) (not $hasIdentity) -}}
{{- $problem := printf "the %s has no identity for %s.%s.azuread.workload_identity" $.component $section $name -}}
{{- fail (printf "%s: set workloadIdentity.clientId, or move that entry to the other workload" $problem) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "bulkhead.validate.exposure" -}}
{{- $gateway := .Values.gateway -}}
{{- $service := $gateway.service -}}
{{- $workload := dict "root" . "component" "gateway" -}}
{{- $config := include "bulkhead.config" $workload | fromYaml -}}
{{- if and (ne $service.type "LoadBalancer") (or $service.internal $service.loadBalancerSourceRanges) -}}
{{- fail "gateway.service.internal and loadBalancerSourceRanges apply only to a load balancer: set gateway.service.type=LoadBalancer" -}}
{{- end -}}
{{- if eq $service.type "ClusterIP" -}}
{{- if $service.externalTrafficPolicy }}{{ fail "gateway.service.externalTrafficPolicy needs the type LoadBalancer or NodePort" }}{{ end -}}
{{- else if not (contains "for: producers" (include "bulkhead.ports" $workload)) -}}
{{- fail (printf "gateway.service.type is %s, but the gateway has no receiver: to expose the web UI, use gateway.ingress or gateway.httpRoute" $service.type) -}}
{{- else if not (or $gateway.networkPolicy.producers $service.loadBalancerSourceRanges) -}}
{{- with $key := include "bulkhead.openReceiver" $config -}}
{{- fail (printf "gateway.service.type is %s and receive.%s.auth is none, so any client outside the cluster could send data: set auth, gateway.service.loadBalancerSourceRanges or gateway.networkPolicy.producers" $service.type $key) -}}
{{- end -}}
{{- end -}}
{{- if and (include "bulkhead.needsSourceAddress" .) (eq (toString $service.externalTrafficPolicy) "Cluster") -}}
{{- fail "gateway.service.externalTrafficPolicy is Cluster, which replaces the sender's address, so an ipBlock of the NetworkPolicy cannot match: set it to Local" -}}
{{- end -}}
{{- range $kind := list "ingress" "httpRoute" -}}
{{- $route := get $gateway $kind | default dict -}}
{{- if $route.enabled -}}
{{- if not $route.host }}{{ fail (printf "gateway.%s.enabled needs gateway.%s.host" $kind $kind) }}{{ end -}}
{{- if and (eq $kind "httpRoute") (not $route.parentRefs) }}{{ fail "gateway.httpRoute.enabled needs gateway.httpRoute.parentRefs" }}{{ end -}}
{{- if eq (toString $config.http.auth) "none" -}}
{{- fail (printf "gateway.%s would expose the web UI without authentication, because gateway.config.http.auth is none: remove that key to require the token from the Secret" $kind) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The API server would reject this too, but only after Helm has changed the other objects. */}}
{{- define "bulkhead.validate.claims" -}}
{{- $name := include "bulkhead.fullname" . -}}
{{- $storage := .Values.gateway.storage -}}
{{- with and (eq .Values.gateway.kind "StatefulSet") (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- $live := "no claims" -}}
{{- range .spec.volumeClaimTemplates -}}
{{- $live = printf "claims of %sMi and class %q" (include "bulkhead.mebibytes" .spec.resources.requests.storage) (.spec.storageClassName | default "") -}}
{{- end -}}
{{- $wanted := ternary (printf "claims of %sMi and class %q" (include "bulkhead.mebibytes" $storage.size) ($storage.className | default "")) "no claims" (eq $storage.type "claim") -}}
{{- if ne $live $wanted -}}
{{- fail (printf "gateway.storage specifies %s, but the StatefulSet has %s and cannot be changed: run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps pods and volumes, and upgrade again (the chart's README has the steps)" $wanted $live $.Release.Namespace $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "bulkhead.validate.collector" -}}
{{- $values := .Values.collector -}}
{{- $config := include "bulkhead.config" (dict "root" . "component" "collector") | fromYaml -}}
{{- if hasKey ($config.receive | default dict) "otlp" -}}
{{- if not (regexMatch "(0\\.0\\.0\\.0|\\[::\\]|\\}):[0-9]" (printf "%v %v" $config.receive.otlp.grpc $config.receive.otlp.http)) -}}
{{- fail "collector.config.receive.otlp listens on loopback, which other pods cannot reach: set grpc to 0.0.0.0:4317 or http to 0.0.0.0:4318, and set auth" -}}
{{- end -}}
{{- end -}}
{{- if not (regexMatch "(0\\.0\\.0\\.0|\\[::\\]|\\}):[0-9]" (dig "receive" "remote_write" "listen" "0.0.0.0:9201" $config | toString)) -}}
{{- fail "collector.config.receive.remote_write listens on loopback, which other pods cannot reach: remove listen, and set auth" -}}
{{- end -}}
{{- $service := ($values.service).name -}}
{{- if and $service .Values.gateway.enabled (include "bulkhead.collector.service" .) -}}
{{- $name := include "bulkhead.fullname" . -}}
{{- if has $service (list .Values.gateway.service.name $name (printf "%s-cluster" $name) (printf "%s-ui" $name)) -}}
{{- fail (printf "collector.service.name is %s, which the gateway needs: choose another name" $service) -}}
{{- end -}}
{{- end -}}
{{- if hasKey ($config.logs | default dict) "events" -}}
{{- fail "collector.config.logs.events would make every node poll the API server, although one reader is enough: move it to gateway.config.logs.events" -}}
{{- end -}}
{{- if hasKey ($values.probe.files | default dict) "pods" -}}
{{- fail "collector.probe.files.pods uses the name of the pod logs: rename it, or use collector.probe.pods" -}}
{{- end -}}
{{- range $source, $_ := ($config.logs).files -}}
{{- if not (hasKey ($values.probe.files | default dict) $source) -}}
{{- fail (printf "collector.config.logs.files.%s has no files: list their patterns in collector.probe.files.%s" $source $source) -}}
{{- end -}}
{{- end -}}
{{- if and (eq (toString $values.reportToGateway) "true") (not (and .Values.gateway.enabled (include "bulkhead.secret" .))) -}}
{{- fail "collector.reportToGateway needs the gateway of this release and a key: set gateway.enabled and existingSecret, or configure another gateway in collector.config.fleet" -}}
{{- end -}}
{{- end -}}

{{/* Called with a configuration. Returns the key of a receiver that accepts any sender, or nothing. */}}
{{- define "bulkhead.openReceiver" -}}
{{- $listeners := dict -}}
{{- include "bulkhead.findListeners" (list . $listeners) -}}
{{- $found := "" -}}
{{- range $listeners.all }}{{ if eq (toString .settings.auth) "none" }}{{ $found = $found | default .path }}{{ end }}{{ end -}}
{{- $found -}}
{{- end -}}

{{- define "bulkhead.validate.formerService" -}}
{{- $values := index .root.Values .component -}}
{{- $former := $values.formerService | default dict -}}
{{- $spec := $former.spec | default dict -}}
{{- $key := printf "%s.formerService" .component -}}
{{- $other := index .root.Values (ternary "collector" "gateway" (eq .component "gateway")) -}}
{{- $name := include "bulkhead.fullname" .root -}}
{{- $used := list (.root.Values.gateway.service.name | default $name) ((.root.Values.collector.service).name | default (printf "%s-collector" $name)) -}}
{{- $used = concat $used (list (printf "%s-cluster" $name) (printf "%s-ui" $name) (and $other.enabled ($other.formerService).name)) -}}
{{- if not $former.name -}}
{{- if or $spec $former.annotations }}{{ fail (printf "%s has no effect without a name: set %s.name" $key $key) }}{{ end -}}
{{- else if has $former.name $used -}}
{{- fail (printf "%s.name is %s, which another Service of this release has: remove one of the two names" $key $former.name) -}}
{{- else if and $spec.loadBalancerSourceRanges (ne (toString $spec.type) "LoadBalancer") -}}
{{- fail (printf "%s.spec.loadBalancerSourceRanges needs the type LoadBalancer: use %s.networkPolicy.producers" $key .component) -}}
{{- else if $spec.selector -}}
{{- fail (printf "%s.spec.selector is set by the chart: remove it" $key) -}}
{{- end -}}
{{- $isPrivate := eq (toString (get ($former.annotations | default dict) "service.beta.kubernetes.io/azure-load-balancer-internal")) "true" -}}
{{- $isLimited := or (and $isPrivate (eq (toString $spec.type) "LoadBalancer")) $spec.loadBalancerSourceRanges (and $values.networkPolicy.enabled $values.networkPolicy.producers) -}}
{{- with and (ne ($spec.type | default "ClusterIP") "ClusterIP") (not $isLimited) (include "bulkhead.openReceiver" .config) -}}
{{- fail (printf "%s.spec.type is %s and receive.%s.auth is none, so any client outside the cluster could send data: set auth, %s.spec.loadBalancerSourceRanges or %s.networkPolicy.producers" $key $spec.type . $key $.component) -}}
{{- end -}}
{{- end -}}
