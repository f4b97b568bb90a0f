receive:
  otlp: {}
send:
  remote_write:
    mimir:
      url: http://mimir/api/v1/push
      otlp: { resource_attributes: [ "k8s.*" ], ignored_attributes: [ process.pid ] }
