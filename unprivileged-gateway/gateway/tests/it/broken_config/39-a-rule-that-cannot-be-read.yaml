local_view: {}
scrape:
  static:
    node:
      targets: [ "127.0.0.1:9100" ]
      metric_relabel:
        - { source_labels: [ __name__ ], regex: "go_(.*", action: drop }
        - { source_labels: [ instance ], action: remove }
