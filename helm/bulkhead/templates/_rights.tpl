{{/*
Derives a workload's RBAC permissions from its configuration, and limits them to the configured namespaces. Unless noted
otherwise, each definition is called with a dict of `root` and `component`.
*/}}

{{/* Returns the watched resources as a YAML list of `resources` and `namespaces`. No namespaces means all. */}}
{{- define "bulkhead.watched" -}}
{{- $config := include "bulkhead.config" . | fromYaml -}}
{{- $scrape := $config.scrape | default dict -}}
{{- $limit := ($config.kubernetes).namespaces | default list -}}
{{- $ofRole := dict "node" (list) "pod" (list "pods") "service" (list "services") "ingress" (list "ingresses") -}}
{{- $_ := set $ofRole "endpoints" (list "endpoints" "services" "pods") -}}
{{- $_ := set $ofRole "endpointslice" (list "endpointslices" "services" "pods") -}}
{{- $anyRole := list "pods" "services" "endpoints" "endpointslices" "ingresses" -}}
{{- $ofObjects := dict "podmonitors" (list "pods") "probes" (list "ingresses") "scrapeconfigs" $anyRole -}}
{{- $_ := set $ofObjects "servicemonitors" (list "pods" "services" "endpointslices") -}}
{{- $clusterWide := dict "servicemonitors" (list "nodes") "podmonitors" (list "nodes") "scrapeconfigs" (list "nodes" "namespaces") -}}
- { resources: [ pods ], namespaces: {{ toJson $limit }} }
{{- if include "bulkhead.hasUnseenConfig" . }}
- resources: {{ concat $anyRole (keys $ofObjects) (list "nodes" "namespaces") | toJson }}
{{- end }}
{{- with ($config.logs).events }}
- { resources: [ events ], namespaces: {{ .namespaces | default $limit | toJson }} }
{{- end }}
{{- range $kind, $targets := $ofObjects }}
{{- if hasKey $scrape $kind }}
{{- $namespaces := (get $scrape $kind).namespaces | default list }}
- { resources: [ {{ $kind }} ], namespaces: {{ toJson $namespaces }} }
{{- if and (eq $kind "servicemonitors") (not (hasKey $scrape "podmonitors")) }}
- { resources: [ podmonitors ], namespaces: {{ toJson $namespaces }} }
{{- end }}
{{- /* The chart cannot know whether an object selects targets in other namespaces or requests node labels. */}}
{{- if and $limit $namespaces }}
- { resources: {{ toJson $targets }}, namespaces: {{ concat $limit $namespaces | toJson }} }
{{- else }}
- resources: {{ concat $targets (get $clusterWide $kind | default list) | toJson }}
{{- end }}
{{- end }}
{{- end }}
{{- $profileJobs := (($config.profiles).pull).kubernetes | default dict }}
{{- range concat (values ($scrape.kubernetes | default dict)) (values $profileJobs) }}
{{- $namespaces := concat (.namespaces | default list) (ternary (list $.root.Release.Namespace) (list) (not (empty .own_namespace))) }}
- { resources: {{ get $ofRole (.role | default "") | default list | toJson }}, namespaces: {{ toJson $namespaces }} }
{{- if or (eq (toString .role) "node") (.attach_metadata).node }}
- resources: [ nodes ]
{{- end }}
{{- if (.attach_metadata).deployment }}
- { resources: [ replicasets ], namespaces: {{ toJson $namespaces }} }
{{- end }}
{{- if (.attach_metadata).cronjob }}
- { resources: [ jobs ], namespaces: {{ toJson $namespaces }} }
{{- end }}
{{- if (.attach_metadata).namespace }}
- resources: [ namespaces ]
{{- end }}
{{- end }}
{{- $containerRules := list ($config.logs).pods ($config.profiles).cpu | toJson }}
{{- $attributes := toJson ($config.kubernetes).attributes }}
{{- range $kind, $uid := dict "namespace" "k8s.cluster.uid" "node" "k8s.node.uid" }}
{{- $isRead := regexMatch (printf "__meta_kubernetes_%s_(label|annotation)_" $kind) $containerRules }}
{{- if or $isRead (contains $uid $attributes) }}
- resources: [ {{ $kind }}s ]
{{- end }}
{{- end }}
{{- range ($config.kubernetes).metadata }}
{{- range .from }}
{{- if hasPrefix "namespace." . }}
- resources: [ namespaces ]
{{- else if regexMatch "^node\\.(label|annotation)\\." . }}
- resources: [ nodes ]
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Returns "true" if another ConfigMap may add jobs. The gateway then gets every permission that a job can need. */}}
{{- define "bulkhead.hasUnseenConfig" -}}
{{- if and (eq .component "gateway") .root.Values.gateway.existingConfigMap }}true{{ end -}}
{{- end -}}

{{/* Returns "true" if scrapes may present the pod's own token, which the kubelet and the control plane check. */}}
{{- define "bulkhead.presentsOwnToken" -}}
{{- $scrape := (include "bulkhead.config" . | fromYaml).scrape | default dict -}}
{{- $hasObjects := pick $scrape "servicemonitors" "podmonitors" "scrapeconfigs" -}}
{{- if or $hasObjects (contains "/serviceaccount/token" (toJson $scrape)) (include "bulkhead.hasUnseenConfig" .) }}true{{ end -}}
{{- end -}}

{{/*
Returns what the monitors of kube-prometheus-stack need, as a YAML list of `name` (RESOURCE/NAME) and `namespaces`. The
operator's monitor has its CA in a Secret. Since version 90, those of the control plane have their token in another, and
their CA in a ConfigMap. A stack that is found through a monitor is granted only in that monitor's namespace, so that a
monitor cannot give access to another team's Secret.
*/}}
{{- define "bulkhead.stackCredentials" -}}
{{- $scrape := (include "bulkhead.config" . | fromYaml).scrape | default dict -}}
{{- $rbac := .root.Values.gateway.rbac -}}
{{- $value := $rbac.operatorCa | default dict -}}
{{- $hasMonitors := or (hasKey $scrape "servicemonitors") (include "bulkhead.hasUnseenConfig" .) -}}
{{- if and (eq .component "gateway") $hasMonitors (dig "enabled" true $value) -}}
{{- $namespaces := ($scrape.servicemonitors).namespaces | default list -}}
{{- $stacks := list -}}
{{- range $value.releases -}}
{{- $prefix := ternary . (printf "%s-kube-prometheus-stack" .) (contains "kube-prometheus-stack" .) -}}
{{- $stacks = append $stacks (dict "name" (trunc 26 $prefix | trimSuffix "-") "namespaces" $namespaces) -}}
{{- end -}}
{{- if .root.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor" -}}
{{- range $namespaces | default (list "") -}}
{{- range $monitor := (lookup "monitoring.coreos.com/v1" "ServiceMonitor" . "").items -}}
{{- /* Any version of the stack is recognised, so that the rights still hold after its upgrade. */ -}}
{{- $part := dig "metadata" "labels" "app" "" $monitor | trimPrefix "kube-prometheus-stack" -}}
{{- $isOfStack := has $part (list "-operator" "-kubelet" "-apiserver" "-coredns") -}}
{{- $name := trimSuffix $part $monitor.metadata.name -}}
{{- range regexFindAll "\"name\":\"[a-z0-9.-]+-prometheus-token\"" (toJson $monitor.spec) 1 -}}
{{- $name = trimPrefix "\"name\":\"" . | trimSuffix "-prometheus-token\"" -}}
{{- $isOfStack = or $isOfStack (hasPrefix $name $monitor.metadata.name) -}}
{{- end -}}
{{- range regexFindAll "\"name\":\"[a-z0-9.-]+-admission\"" (toJson $monitor.spec) 1 -}}
{{- $name = trimPrefix "\"name\":\"" . | trimSuffix "-admission\"" -}}
{{- end -}}
{{- if $isOfStack }}{{ $stacks = append $stacks (dict "name" $name "namespaces" (list $monitor.metadata.namespace)) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $stacks }}
- { name: secrets/{{ .name }}-admission, namespaces: {{ toJson .namespaces }} }
{{- if dig "controlPlane" true $rbac }}
- { name: secrets/{{ .name }}-prometheus-token, namespaces: {{ toJson .namespaces }} }
- { name: configmaps/kube-root-ca.crt, namespaces: {{ toJson .namespaces }} }
{{- end }}
{{- end }}
{{- end -}}
{{- end -}}

{{/*
Adds the namespaces of kube-prometheus-stack to `trusted_namespaces` in `config`, because its monitors name the pod's
token before version 90. Any team can imitate a monitor, so the stack is recognised by its ClusterRoleBindings. A
release without `controlPlane` does not look for them, since its installer may have no right to list them.
*/}}
{{- define "bulkhead.trustStacks" -}}
{{- $rbac := .root.Values.gateway.rbac -}}
{{- $monitors := (.config.scrape).servicemonitors -}}
{{- $isWanted := and $rbac.create (dig "controlPlane" true $rbac) (dig "enabled" true ($rbac.operatorCa | default dict)) -}}
{{- if and $isWanted (kindIs "map" $monitors) (not (hasKey $monitors "files")) -}}
{{- /* Many templates build the configuration, so the result of the request is kept. */ -}}
{{- if not (hasKey .root "stackNamespaces") -}}
{{- $found := list -}}
{{- range (lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" "").items -}}
{{- if has (dig "metadata" "labels" "app" "" .) (list "kube-prometheus-stack-operator" "kube-prometheus-stack-prometheus") -}}
{{- range .subjects }}{{ $found = append $found .namespace }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $_ := set .root "stackNamespaces" (compact $found) -}}
{{- end -}}
{{- with .root.stackNamespaces }}{{ $_ := set $monitors "trusted_namespaces" (concat ($monitors.trusted_namespaces | default list) . | uniq) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Adds `names` to the dict `scopes`, under each of `namespaces`. The key "" stands for the whole cluster, which is also
the scope of a namespace that is given as a variable. Also takes `root`.
*/}}
{{- define "bulkhead.addToScopes" -}}
{{- range .namespaces | default (list "") -}}
{{- $namespace := toString . | replace "${POD_NAMESPACE}" $.root.Release.Namespace -}}
{{- $scope := ternary "" $namespace (contains "${" $namespace) -}}
{{- $_ := set $.scopes $scope (concat (get $.scopes $scope | default list) $.names) -}}
{{- end -}}
{{- end -}}

{{/* The workload's ClusterRole and Roles with their bindings. Also takes `name` and `account`. */}}
{{- define "bulkhead.roles" -}}
{{- $rbac := (index .root.Values .component).rbac -}}
{{- $groups := dict "endpointslices" "discovery.k8s.io" "ingresses" "networking.k8s.io" "replicasets" "apps" "jobs" "batch" -}}
{{- range list "servicemonitors" "podmonitors" "probes" "scrapeconfigs" }}{{ $_ := set $groups . "monitoring.coreos.com" }}{{ end -}}
{{- $watched := dict -}}
{{- range include "bulkhead.watched" . | fromYamlArray -}}
{{- include "bulkhead.addToScopes" (dict "root" $.root "scopes" $watched "namespaces" .namespaces "names" .resources) -}}
{{- end -}}
{{- $credentials := dict -}}
{{- range include "bulkhead.stackCredentials" . | fromYamlArray -}}
{{- include "bulkhead.addToScopes" (dict "root" $.root "scopes" $credentials "namespaces" .namespaces "names" (list .name)) -}}
{{- end -}}
{{- range $scope := concat (list "") (keys $watched $credentials) | uniq | sortAlpha -}}
{{- $byGroup := dict -}}
{{- range get $watched $scope | default list | uniq | sortAlpha -}}
{{- if not (and $scope (has . (get $watched "" | default list))) -}}
{{- $_ := set $byGroup (get $groups .) (append (get $byGroup (get $groups .) | default list) .) -}}
{{- end -}}
{{- end -}}
{{- $names := dict -}}
{{- range get $credentials $scope | default list | uniq | sortAlpha -}}
{{- if not (and $scope (has . (get $credentials "" | default list))) }}{{ $_ := set $names (dir .) (append (get $names (dir .) | default list) (base .)) }}{{ end -}}
{{- end -}}
{{- $controlPlane := and (not $scope) (dig "controlPlane" true $rbac) (include "bulkhead.presentsOwnToken" $) -}}
{{- $extra := and (not $scope) $rbac.extraRules -}}
{{- if or $byGroup $names $controlPlane $extra -}}
{{- $kind := ternary "ClusterRole" "Role" (eq $scope "") -}}
{{- $name := printf "%s:%s" $.root.Release.Namespace $.name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- with $scope }}
  namespace: {{ quote . }}
  {{- end }}
  labels:  {{- include "bulkhead.labels" $ | nindent 4 }}
rules:
  {{- range $group, $resources := $byGroup }}
  - { apiGroups: [ {{ quote $group }} ], resources: [ {{ join ", " $resources }} ], verbs: [ list, watch ] }
  {{- end }}
  {{- if $controlPlane }}
  - { apiGroups: [ "" ], resources: [ nodes/metrics ], verbs: [ get ] }
  - { nonResourceURLs: [ /metrics ], verbs: [ get ] }
  {{- end }}
  {{- range $resource, $ofResource := $names }}
  - { apiGroups: [ "" ], resources: [ {{ $resource }} ], resourceNames: {{ toJson $ofResource }}, verbs: [ get ] }
  {{- end }}
  {{- with $extra }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- with $scope }}
  namespace: {{ quote . }}
  {{- end }}
  labels:  {{- include "bulkhead.labels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }} }
subjects: [ { kind: ServiceAccount, name: {{ $.account }}, namespace: {{ $.root.Release.Namespace }} } ]
{{- end -}}
{{- end -}}
{{- end -}}
