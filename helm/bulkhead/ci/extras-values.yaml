# A gateway with TLS, remote write and additions to its pod. The collector runs as a different user, and also collects
# OTLP, the journal and plain files on nodes with Docker.
existingSecret: bulkhead-keys
gateway:
  secrets: [ ui-tls ]
  config:
    http: { tls: { cert_file: /etc/bulkhead/secrets/ui-tls/tls.crt, key_file: /etc/bulkhead/secrets/ui-tls/tls.key } }
    profiles: null
    receive: { remote_write: { auth: none } }
  autoscaling: { cpu: 0, memory: 0, backlog: { source: hpa, seconds: 20 } }
  envFrom: [ { secretRef: { name: site } } ]
  extraPorts: [ { name: extra-edge, port: 4319, protocol: UDP } ]
  podSecurityContext: { fsGroup: 2000 }
  rbac: { extraRules: [ { nonResourceURLs: [ /metrics ], verbs: [ get ] } ] }
collector:
  perfEventParanoid: 2
  securityContext: { runAsUser: 2000 }
  config:
    receive: { otlp: { http: "0.0.0.0:4318", auth: none } }
    logs: { journal: {}, files: { azure: {}, extensions: {} } }
  extraVolumes: [ { name: azure, hostPath: { path: /var/log/azure, type: DirectoryOrCreate } } ]
  probe:
    files:
      azure: [ "/var/log/azure/*.log" ]
      extensions: { paths: [ "/var/log/azure/*/**/*.{log,txt}" ], exclude: [ "debug*" ], start_at: end, max_age: 7d }
    pods: { exclude: [ "/var/log/pods/kube-system_*/**" ], start_at: end }
    linkRoots: [ /var/lib/docker/containers ]
    extraVolumeMounts: [ { name: azure, mountPath: /var/log/azure, readOnly: true } ]
  rbac: { extraRules: [ { apiGroups: [ "" ], resources: [ nodes/metrics ], verbs: [ get ] } ] }
monitoring: { enabled: true }
