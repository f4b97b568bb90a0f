# Promtail with the usual pipelines that parse lines.
clients: [ { url: "http://loki.example.org:3100/loki/api/v1/push" } ]
scrape_configs:
  - job_name: ledger
    static_configs:
      - labels: { job: ledger, __path__: "/srv/ledger/**/*.{log,out}", __path_exclude__: "/srv/ledger/**/gc*.log" }
    pipeline_stages:
      - multiline: { firstline: '^\d{4}-', max_wait_time: 2s }
      - regex: { expression: '^(?P<when>\S+ \S+) (?P<level>[A-Z]+) \[(?P<thread>[^\]]+)\]' }
      - template: { source: level, template: "{{ ToLower .Value }}" }
      - labels: { level: }
      - structured_metadata: { thread: }
      - timestamp:
          source: when
          format: "2006-01-02 15:04:05,000"
          fallback_formats: [ "02.01.2006 15:04:05" ]
          location: Europe/Vienna
  - job_name: containers
    static_configs:
      - labels: { job: containers, __path__: "/var/lib/docker/containers/*/*-json.log" }
    pipeline_stages:
      - docker: { }
      - json: { source: output, expressions: { ts: , text: msg, route: request.route, audit: } }
      - timestamp: { source: ts, format: UnixMs }
      - drop: { source: route, value: /healthz }
      - logfmt: { source: audit, mapping: { actor: user } }
      - structured_metadata: { actor: }
      - match: { selector: '{stream="stdout"} != "keep-json"', stages: [ { output: { source: text } } ] }
  - job_name: journal
    journal: { labels: { job: systemd-journal } }
    pipeline_stages:
      - logfmt: { mapping: { component: } }
      - labels: { component: }
  - job_name: pods
    kubernetes_sd_configs: [ { role: pod } ]
    relabel_configs:
      - { source_labels: [ __meta_kubernetes_pod_uid ], target_label: __path__, replacement: /var/log/pods/*$1/*/*.log }
    pipeline_stages:
      - cri: { }
      - match:
          selector: '{app="till", container!~"istio-.*"}'
          stages:
            - multiline: { firstline: '^\[', max_lines: 500 }
            - regex: { expression: '^\[(?P<when>[^\]]+)\]' }
            - timestamp: { source: when, format: RFC1123Z }
