receive: { otlp: {} }
local_view: {}
cluster:
  name: a-name-that-is-so-long-that-nobody-would-want-it-in-every-packet-they-send
  listen: 0.0.0.0:12345
  advertise: eth0
  join: [ "10.0.0.5:7946", "http://10.0.0.6:7946" ]
  wait_for_size: 2000
