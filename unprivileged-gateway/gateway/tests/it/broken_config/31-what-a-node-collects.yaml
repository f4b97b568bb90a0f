probe: { socket: /run/a/folder/with/a/name/that/is/much/too/long/for/the/address/of/a/unix/socket/on/any/linux/machine/probe.sock }
logs:
  pods: { labels: [ namespace, pod, namespace, contaner ] }
  files:
    "sys log": { labels: { job: syslog } }
    app: { labels: { "my-label": x } }
  journal: { units: [ ssh.service, "--directory=/etc" ], directory: [ /var/log/journal ] }
scrape:
  self: { interval: 0s }
  host: { interval: 2h, path: /metrics }
  hosts: {}
profiles:
  cpu: { window: 15 }
local_view: {}
