# The manifest for OpenTelemetry's builder: the smallest collector that reads and parses the logs of pods.
dist: { name: otelcol, version: 0.165.0, output_path: . }
receivers:
  - gomod: github.com/open-telemetry/opentelemetry-collector-contrib/receiver/filelogreceiver v0.165.0
processors:
  - gomod: go.opentelemetry.io/collector/processor/batchprocessor v0.165.0
exporters:
  - gomod: go.opentelemetry.io/collector/exporter/otlphttpexporter v0.165.0
