{{/* What no single value can break, and the schema therefore cannot see. Each refusal says what to do. */}}
{{- define "bulkhead.validate" -}}
{{- $gateway := .Values.gateway -}}
{{- if not (or $gateway.enabled .Values.collector.enabled) -}}
{{- fail "nothing is enabled: set gateway.enabled or collector.enabled" -}}
{{- end -}}
{{- range $name, $image := .Values.images -}}
{{- if and (eq $image.tag "latest") (not $image.digest) -}}
{{- fail (printf "images.%s.tag is latest, which is another program tomorrow: name a version, or a digest" $name) -}}
{{- end -}}
{{- end -}}
{{- range $component := list "gateway" "collector" -}}
{{- $own := index $.Values $component -}}
{{- if $own.enabled -}}
{{- $config := $own.config | default dict -}}
{{- $http := $config.http | default dict -}}
{{- $listen := toString ($http.listen | default "127.0.0.1:12345") -}}
{{- if or (hasPrefix "127." $listen) (hasPrefix "localhost" $listen) (hasPrefix "[::1]" $listen) -}}
{{- fail (printf "%s.config.http.listen is %s, where no kubelet can check whether the pod is ready: write 0.0.0.0:12345" $component $listen) -}}
{{- end -}}
{{- if not (include "bulkhead.port" $listen) -}}
{{- fail (printf "%s.config.http.listen is %s: write the port as a number, since the Service needs it too" $component $listen) -}}
{{- end -}}
{{- if dig "tls" "client_ca_file" "" $http -}}
{{- fail (printf "%s.config.http.tls.client_ca_file would shut out the kubelet, which shows no certificate: use http.auth instead" $component) -}}
{{- end -}}
{{- if dig "storage" "path" "" $config -}}
{{- fail (printf "%s.config.storage.path is the chart's business: it mounts the volume at /var/lib/bulkhead; remove the key" $component) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $gateway.enabled -}}
{{- $config := $gateway.config | default dict -}}
{{- $scaling := $gateway.autoscaling -}}
{{- if and $scaling.enabled (gt (int $scaling.min) (int $scaling.max)) -}}
{{- fail (printf "gateway.autoscaling.min is %d and max is %d: min must not be more than max" (int $scaling.min) (int $scaling.max)) -}}
{{- end -}}
{{- if and $scaling.enabled (not $scaling.cpu) (not $scaling.memory) -}}
{{- fail "gateway.autoscaling looks at neither cpu nor memory: set a percentage for one of them, or gateway.autoscaling.enabled=false" -}}
{{- end -}}
{{- range $name := list "cpu" "memory" -}}
{{- if and $scaling.enabled (get $scaling $name) (not (dig "requests" $name "" ($gateway.resources | default dict))) -}}
{{- fail (printf "gateway.autoscaling.%s is a share of what is requested, and gateway.resources.requests.%s is not set: set it, or the share to 0" $name $name) -}}
{{- end -}}
{{- end -}}
{{- $storage := $gateway.storage -}}
{{- if and (eq $storage.type "emptyDir") (not $storage.acceptLoss) -}}
{{- fail "gateway.storage.type is emptyDir: what has been answered and not yet sent is lost with the pod if no other replica can take it. Set gateway.storage.acceptLoss=true if that may be, or type=claim" -}}
{{- end -}}
{{- if and (eq $gateway.kind "Deployment") (eq $storage.type "claim") -}}
{{- fail "gateway.kind is Deployment, whose replicas cannot have a kept volume each: set gateway.storage.type=ephemeral, or kind=StatefulSet" -}}
{{- end -}}
{{- $clustered := include "bulkhead.clustered" . -}}
{{- if and $clustered (not (include "bulkhead.secret" .)) -}}
{{- fail "gateway.cluster is enabled and has no key: this renderer cannot look into the cluster, so a key made here would be another one at every rendering. Make a Secret (kubectl create secret generic bulkhead-keys --from-literal=cluster-key=$(openssl rand -hex 32) --from-literal=page-token=$(openssl rand -hex 32)) and set existingSecret=bulkhead-keys" -}}
{{- end -}}
{{- if hasKey ($config.cluster | default dict) "enabled" -}}
{{- fail "gateway.config.cluster.enabled: say it in gateway.cluster.enabled, since Service and NetworkPolicy depend on it too" -}}
{{- end -}}
{{- if and $clustered (eq (toString (dig "cluster" "hand_over_port" 7947 $config)) "0") -}}
{{- fail "gateway.config.cluster.hand_over_port is 0, any free one: name a port, since the NetworkPolicy must open it" -}}
{{- end -}}
{{- $most := ternary $scaling.max $gateway.replicas $scaling.enabled | int -}}
{{- if and (not $clustered) (gt $most 1) -}}
{{- $shared := list -}}
{{- $scrape := $config.scrape | default dict -}}
{{- range $job := list "servicemonitors" "annotated_pods" -}}
{{- if and (hasKey $scrape $job) (ne (toString (dig "clustered" true (get $scrape $job | default dict))) "false") }}{{ $shared = append $shared (printf "scrape.%s" $job) }}{{ end -}}
{{- end -}}
{{- range $kind := list "static" "files" -}}
{{- range $name, $job := get $scrape $kind | default dict -}}
{{- if ne (toString (dig "clustered" true ($job | default dict))) "false" }}{{ $shared = append $shared (printf "scrape.%s.%s" $kind $name) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if and (hasKey ($config.profiles | default dict) "pull") (ne (toString (dig "profiles" "pull" "clustered" true $config)) "false") }}{{ $shared = append $shared "profiles.pull" }}{{ end -}}
{{- if $shared -}}
{{- fail (printf "up to %d replicas without a cluster would all scrape the same targets (%s): set existingSecret, so that there is a key for gateway.cluster; or run one replica" $most (join ", " $shared)) -}}
{{- end -}}
{{- end -}}
{{- if and (ne $gateway.service.type "ClusterIP") (eq (toString (dig "receive" "otlp" "auth" "" $config)) "none") (not $gateway.networkPolicy.producers) -}}
{{- fail (printf "gateway.service.type is %s, and receive.otlp.auth is none: every client outside of the cluster could send. Set auth, or say in gateway.networkPolicy.producers who may" $gateway.service.type) -}}
{{- end -}}
{{- if $gateway.ingress.enabled -}}
{{- if not $gateway.ingress.host }}{{ fail "gateway.ingress.enabled needs gateway.ingress.host" }}{{ end -}}
{{- if eq (toString (dig "http" "auth" "" $config)) "none" -}}
{{- fail "gateway.ingress would show the page to every client: gateway.config.http.auth is none; remove it, and the page requires the token of the Secret" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
