//! Checks that series that were sent as OTLP still are, and that resource attributes that were labels stay labels.

use super::meaning::{MIMIR, check};

#[test]
fn an_otlp_exporter_sends_series_only_if_it_received_them() {
    let alloy = r#"
        prometheus.scrape "shop" {
          targets = [{ "__address__" = "shop:80" }]
          forward_to = [otelcol.receiver.prometheus.series.receiver]
        }
        otelcol.receiver.prometheus "series" {
          output { metrics = [otelcol.exporter.otlphttp.backend.input] }
        }
        otelcol.exporter.otlphttp "backend" {
          client { endpoint = "http://backend:4318" }
        }
    "#;
    check(alloy, &["signals: [ metrics ] series: true"], &[]);
    for (receiver, settings, has_series) in [
        (
            "prometheus",
            "{ config: { scrape_configs: [{ job_name: a, static_configs: [{ targets: ['a:1'] }] }] } }",
            true,
        ),
        ("hostmetrics/all", "{}", true),
        ("otlp", "{ protocols: { http: {} } }", false),
    ] {
        let collector = format!(
            "receivers: {{ {receiver}: {settings} }}\nexporters: {{ otlphttp: {{ endpoint: 'http://out' }} }}\n\
             service: {{ pipelines: {{ metrics: {{ receivers: [{receiver}], exporters: [otlphttp] }} }} }}\n"
        );
        assert_eq!(check(&collector, &[], &[]).contains("series: true"), has_series, "{receiver}");
    }
}

#[test]
fn resource_attributes_stay_labels() {
    let collector = |enabled| {
        format!(
            "receivers: {{ otlp: {{ protocols: {{ http: {{}} }} }} }}\nexporters:\n  prometheusremotewrite:\n    \
             endpoint: http://m/push\n    resource_to_telemetry_conversion: {{ enabled: {enabled} }}\n\
             service: {{ pipelines: {{ metrics: {{ receivers: [otlp], exporters: [prometheusremotewrite] }} }} }}\n"
        )
    };
    check(&collector(true), &["otlp: resource_attributes: [ * ]"], &[]);
    assert!(!check(&collector(false), &[], &[]).contains("resource_attributes"));
    let alloy = r#"
        otelcol.receiver.otlp "in" {
          http { }
          output { metrics = [otelcol.exporter.prometheus.series.input] }
        }
        otelcol.exporter.prometheus "series" {
          resource_to_telemetry_conversion = true
          forward_to = [prometheus.remote_write.m.receiver]
        }
    "#;
    check(&format!("{alloy}{MIMIR}"), &["otlp: resource_attributes: [ * ]"], &[]);
    let prometheus =
        |otlp| format!("scrape_configs: []\nremote_write: [{{ url: 'http://m/push' }}]\notlp: {{ {otlp} }}\n");
    check(
        &prometheus("promote_resource_attributes: [ a.b ]"),
        &["receive: otlp:", "resource_attributes: [ a.b ]"],
        &[],
    );
    let all_but_one = prometheus("promote_all_resource_attributes: true, ignore_resource_attributes: [ c ]");
    check(&all_but_one, &["resource_attributes: [ * ]", "ignored_attributes: [ c ]"], &[]);
    check(&prometheus("translation_strategy: NoTranslation"), &[], &["always get underscores"]);
}
