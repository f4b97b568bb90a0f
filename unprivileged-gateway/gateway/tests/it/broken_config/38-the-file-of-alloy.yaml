otelcol.receiver.otlp "default" {
  grpc { endpoint = "0.0.0.0:4317" }
  output { logs = [otelcol.exporter.loki.default.input] }
}
