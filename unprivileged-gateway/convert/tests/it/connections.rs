//! Checks that proxies, TLS settings and address families are converted for destinations, jobs and token servers.

use convert::{Converted, Input, SourceFormat, convert};

/// Converts a text, and expects each of `wanted` in the result, which is compared without quotes and line breaks.
fn converted(format: SourceFormat, text: &str, wanted: &[&str]) -> Converted {
    let done =
        convert(format, vec![Input { name: "in.yml".into(), text: text.into() }]).expect("the input should be valid");
    let flat = done.yaml.replace('"', "").split_whitespace().collect::<Vec<_>>().join(" ");
    for wanted in wanted {
        assert!(flat.contains(wanted), "no `{wanted}` in\n{}", done.yaml);
    }
    done
}

#[test]
fn the_settings_of_prometheus_are_kept() {
    let text = "
scrape_configs:
  - job_name: a
    scheme: https
    proxy_from_environment: true
    tls_config: { min_version: TLS13 }
    dns_sd_configs: [ { names: [ four ], type: A, port: 1 }, { names: [ six ], type: AAAA, port: 1 } ]
remote_write:
  - url: https://mimir/push
    proxy_url: http://me:hunter2@proxy:3128
    no_proxy: .svc
    tls_config: { insecure_skip_verify: true, server_name: inner }
    oauth2: { client_id: a, client_secret_file: /s, token_url: 'https://login/', tls_config: { ca_file: /login.pem } }
";
    let wanted = [
        "dns4+four:1",
        "dns6+six:1",
        "min_version: TLS13 proxy: environment",
        "ca_file: /login.pem proxy: off",
        "server_name: inner insecure: true proxy: http://me@proxy:3128 proxy_password_file:",
        "no_proxy: .svc",
    ];
    let done = converted(SourceFormat::Prometheus, text, &wanted);
    assert_eq!(done.losses, [""; 0]);
    assert!(!done.yaml.contains("hunter2") && !done.report.contains("hunter2"));
}

#[test]
fn the_settings_of_the_collector_are_kept() {
    let text = "
receivers: { otlp: { protocols: { grpc: {} } } }
exporters:
  otlphttp:
    endpoint: https://tempo
    proxy_url: http://me:${env:PASSWORD}@proxy:3128
    tls: { insecure_skip_verify: true, server_name_override: inner, min_version: '1.3' }
  otlphttp/plain: { endpoint: 'http://other', tls: { insecure_skip_verify: true } }
service: { pipelines: { traces: { receivers: [ otlp ], exporters: [ otlphttp, otlphttp/plain ] } } }
";
    let wanted = ["server_name: inner insecure: true min_version: TLS13", "http://me:${PASSWORD}@proxy:3128"];
    let done = converted(SourceFormat::Otelcol, text, &wanted);
    assert!(done.yaml.contains("proxy: http://me:$"), "a variable is not expanded in quotes");
    assert_eq!(done.yaml.matches("insecure").count(), 1, "a plain URL must not have `tls`");
}
