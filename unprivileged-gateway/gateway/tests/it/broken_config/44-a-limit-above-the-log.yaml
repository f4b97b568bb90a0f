storage: { max: 8GiB }
send:
  loki:
    archive: { url: "http://archive/loki/api/v1/push", at_most: 20GiB }
    small: { url: "http://small/loki/api/v1/push", at_most: 1MiB }
