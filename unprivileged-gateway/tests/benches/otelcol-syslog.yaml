# The manifest for OpenTelemetry's builder: the smallest collector that receives syslog.
dist: { name: otelcol, version: 0.165.0, output_path: . }
receivers:
  - gomod: github.com/open-telemetry/opentelemetry-collector-contrib/receiver/syslogreceiver v0.165.0
processors:
  - gomod: go.opentelemetry.io/collector/processor/batchprocessor v0.165.0
exporters:
  - gomod: go.opentelemetry.io/collector/exporter/otlphttpexporter v0.165.0
