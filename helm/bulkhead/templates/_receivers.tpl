{{/*
Returns the receivers of a configuration's `receive` as YAML. A test compares them with the configuration's schema.

- `ports` has the keys with an address. `default` is the address that the chart gives to such a key.
- A receiver with `isNamed` is a map of listeners.
- `requests` says how a Service spreads the requests of a receiver over HTTP: by `connection`, or by `sender`.
*/}}
{{- define "bulkhead.receivers" -}}
- key: otlp
  requests: connection
  ports: [ { key: grpc, name: otlp-grpc, protocol: TCP, app: grpc }, { key: http, name: otlp-http, protocol: TCP, app: http } ]
- key: remote_write
  requests: sender
  ports: [ { key: listen, name: remote-write, protocol: TCP, app: http, default: "0.0.0.0:9201" } ]
- key: loki
  requests: connection
  ports: [ { key: listen, name: loki-push, protocol: TCP, app: http, default: "0.0.0.0:3500" } ]
- key: syslog
  isNamed: true
  ports: [ { key: tcp, name: syslog-t, protocol: TCP }, { key: udp, name: syslog-u, protocol: UDP } ]
- key: edge
  ports: [ { key: listen, name: edge, protocol: UDP, default: "0.0.0.0:4319" }, { key: listen_tcp, name: edge-tcp, protocol: TCP } ]
{{- end -}}

{{/*
Called with a list of a configuration and an empty dict, to whose key `all` it writes the listeners. Each has its `path`
below `receive`, its row of the table as `receiver`, and the configuration's own `settings`, which the caller may change.
*/}}
{{- define "bulkhead.findListeners" -}}
{{- $receive := (first .).receive | default dict -}}
{{- $all := list -}}
{{- range $receiver := include "bulkhead.receivers" . | fromYamlArray -}}
{{- if and .isNamed (hasKey $receive .key) -}}
{{- range $name, $settings := get $receive .key -}}
{{- $all = append $all (dict "path" (printf "%s.%s" $receiver.key $name) "receiver" $receiver "settings" $settings) -}}
{{- end -}}
{{- else if hasKey $receive .key -}}
{{- $all = append $all (dict "path" .key "receiver" $receiver "settings" (get $receive .key)) -}}
{{- end -}}
{{- end -}}
{{- $_ := set (last .) "all" $all -}}
{{- end -}}
