//! Checks that the connectors for span metrics and the service graph keep their settings and their destinations.

use super::meaning::check;

fn collector(connector: &str, processors: &str, pipelines: &str) -> String {
    format!(
        "receivers: {{ otlp: {{ protocols: {{ grpc: {{}} }} }} }}\nconnectors: {{ {connector} }}\n\
         processors: {{ {processors} }}\n\
         exporters: {{ otlp: {{ endpoint: 'http://tempo' }}, prometheusremotewrite: {{ endpoint: 'http://mimir' }} }}\n\
         service: {{ pipelines: {{ {pipelines} }} }}\n"
    )
}

fn pipelines(name: &str) -> String {
    format!(
        "traces: {{ receivers: [otlp], exporters: [otlp, {name}] }}, \
         metrics: {{ receivers: [{name}], exporters: [prometheusremotewrite] }}"
    )
}

#[test]
fn span_metrics_of_the_collector_keep_their_settings() {
    let cases: [(&str, &[&str], &[&str]); 4] = [
        (
            "histogram: { explicit: { buckets: [10ms, 100ms, 1s] } }, dimensions: [ { name: http.route } ]",
            &["interval: 1m buckets: [ 10ms, 100ms, 1s ] dimensions: [ http.route ]", "where: source: span_metrics"],
            &[],
        ),
        (
            "namespace: '', metrics_flush_interval: 15s, aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA, \
             histogram: { unit: s, exponential: { max_size: 80 } }, exemplars: { enabled: false }, \
             metrics_expiration: 5m, aggregation_cardinality_limit: 300, exclude_dimensions: [span.kind]",
            &[
                "interval: 15s namespace:  unit: s histogram: exponential max_buckets: 80",
                "[ span.kind ] exemplars: false temporality: delta expire_after: 5m max_series_per_instance: 300",
            ],
            &[],
        ),
        (
            "dimensions: [ { name: a, default: x }, { name: span.name } ], calls_dimensions: [ { name: b } ], \
             events: { enabled: true, dimensions: [ { name: a }, { name: exception.type } ] }",
            &["dimensions: [ a, b ] defaults: a: x event_dimensions: [ exception.type ]"],
            &[],
        ),
        ("dimensions: [ { glob: 'http.*' } ]", &[], &["`dimensions.glob` is not supported"]),
    ];
    for (settings, yaml, losses) in cases {
        check(&collector(&format!("spanmetrics: {{ {settings} }}"), "", &pipelines("spanmetrics")), yaml, losses);
    }
}

#[test]
fn service_graph_of_the_collector_keeps_its_settings() {
    let connector = "service_graph/all: { latency_histogram_buckets: [1s, 250ms], store: { ttl: 30s, max_items: 10 }, \
        virtual_node_peer_attributes: [rpc.service], virtual_node_extra_label: true }";
    let yaml = "service_graph: interval: 1m buckets: [ 250ms, 1s ] wait: 30s peer_attributes: [ rpc.service ] \
        virtual_node_label: true";
    check(&collector(connector, "", &pipelines("service_graph/all")), &[yaml], &[]);
}

#[test]
fn a_pipeline_that_counts_before_sampling_needs_no_stages_of_its_own() {
    let pipelines = "traces/all: { receivers: [otlp], exporters: [spanmetrics] }, \
        traces: { receivers: [otlp], processors: [probabilistic_sampler], exporters: [otlp] }, \
        metrics: { receivers: [spanmetrics], exporters: [prometheusremotewrite] }";
    let text = collector("spanmetrics: {}", "probabilistic_sampler: { sampling_percentage: 10 }", pipelines);
    check(&text, &["sample: 10%", "span_metrics: interval: 1m"], &[]);
}

#[test]
fn both_connectors_of_alloy_reach_their_destination() {
    let text = r#"
        otelcol.receiver.otlp "in" {
          grpc { }
          output { traces = [otelcol.connector.spanmetrics.red.input, otelcol.connector.servicegraph.map.input] }
        }
        otelcol.connector.spanmetrics "red" {
          dimension { name = "http.route" }
          histogram {
            explicit { }
          }
          output { metrics = [otelcol.exporter.otlp.out.input] }
        }
        otelcol.connector.servicegraph "map" {
          dimensions = ["deployment.environment"]
          output { metrics = [otelcol.exporter.otlp.out.input] }
        }
        otelcol.exporter.otlp "out" {
          client { endpoint = "http://backend:4317" }
        }
    "#;
    let yaml = [
        "span_metrics: interval: 1m dimensions: [ http.route ]",
        "service_graph: interval: 1m dimensions: [ deployment.environment ]",
        "signals: [ metrics ]",
        "where: source: span_metrics",
    ];
    check(text, &yaml, &[]);
}

#[test]
fn a_processor_of_alloy_that_only_feeds_a_connector_is_converted_or_lost() {
    let text = format!(
        "otelcol.receiver.otlp \"o\" {{\ngrpc {{}}\noutput {{ traces = [otelcol.processor.transform.t.input] }}\n}}\n\
         otelcol.processor.transform \"t\" {{\n\
         trace_statements {{\ncontext = \"span\"\nstatements = [`set(name, \"hidden\")`]\n}}\n\
         output {{ traces = [otelcol.connector.spanmetrics.s.input] }}\n}}\n\
         otelcol.connector.spanmetrics \"s\" {{\noutput {{ metrics = [otelcol.exporter.prometheus.p.input] }}\n}}\n\
         otelcol.exporter.prometheus \"p\" {{ forward_to = [prometheus.remote_write.m.receiver] }}\n{}",
        super::meaning::MIMIR
    );
    check(&text, &["hidden"], &[]);

    check(&text.replace("t.input]", "t.input, otelcol.connector.spanmetrics.s.input]"), &[], &["only some"]);
    let tempo = "otelcol.exporter.otlp \"e\" {\nclient { endpoint = \"t:4317\" }\n}\n";
    let bypassed = text.replace("t.input]", "t.input, otelcol.exporter.otlp.e.input]") + tempo;
    assert!(!check(&bypassed, &[], &["only some"]).contains("hidden"));
}
