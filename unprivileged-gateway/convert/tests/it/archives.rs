//! Checks that the exporters to S3 and Azure Blob Storage become archives, and that the other format is reported.

use super::meaning::{OTLP, check, collector};
use convert::{Input, SourceFormat, convert};

fn with_pipelines(exporter: &str, signals: &[&str]) -> String {
    let name = exporter.split(':').next().unwrap();
    let pipeline = |signal| format!("{signal}: {{ receivers: [otlp], exporters: [{name}] }}");
    let pipelines = signals.iter().map(pipeline).collect::<Vec<_>>().join(", ");
    format!("receivers: {{ {OTLP} }}\nexporters: {{ {exporter} }}\nservice: {{ pipelines: {{ {pipelines} }} }}\n")
}

fn report(text: String) -> String {
    convert(SourceFormat::Alloy, vec![Input { name: "old.yaml".into(), text }]).unwrap().report
}

#[test]
fn awss3_keeps_its_bucket_and_its_key() {
    let s3 =
        |keys: &str| collector(OTLP, "", &format!("awss3: {{ marshaler: otlp_proto, s3uploader: {{ {keys} }} }}"), "");
    let in_aws = s3("region: eu-north-1, s3_bucket: b, s3_base_prefix: /prod/, s3_prefix: otel, compression: gzip");
    check(&in_aws, &["archive: awss3: url: s3://b/prod/otel signals: [ logs ] region: eu-north-1"], &[]);
    assert!(report(in_aws).contains("the format differs"));

    let keys = "s3_bucket: b, endpoint: 'weed:8333', disable_ssl: true, access_key: id, secret_key: hunter2";
    let expected = ["endpoint: http://weed:8333", "aws: access_key_id: id secret_access_key_file: /etc/bulkhead/"];
    assert!(!check(&s3(keys), &expected, &[]).contains("hunter2"));
    check(&s3("s3_bucket: b, storage_class: GLACIER, role_arn: r"), &[], &["storage class", "role_arn"]);
}

#[test]
fn azureblob_gets_an_archive_for_each_container() {
    let id = "00000000-0000-0000-0000-00000000000c";
    let blob = |keys: &str| {
        let exporter = format!("azureblob: {{ url: 'https://shop.blob.core.windows.net/', {keys} }}");
        with_pipelines(&exporter, &["logs", "traces"])
    };
    let identity = format!("auth: {{ type: user_managed_identity, client_id: {id} }}");
    let azuread = format!("account: shop azuread: managed_identity: client_id: {id}");
    let expected =
        [format!("url: az://logs signals: [ logs ] {azuread}"), "url: az://traces signals: [ traces ]".into()];
    check(&blob(&identity), &expected.each_ref().map(String::as_str), &[]);

    let one = "container: { logs: all, traces: all }, auth: { type: connection_string, connection_string: hunter2 }";
    let result = check(&blob(one), &["url: az://all signals: [ logs, traces ] account: shop account_key_file: /"], &[]);
    assert!(!result.contains("hunter2"), "{result}");
}

#[test]
fn an_exporter_that_gets_metrics_stays_in_a_collector() {
    let report = report(with_pipelines("awss3: { s3uploader: { s3_bucket: b } }", &["logs", "metrics"]));
    assert!(report.contains("it does not become an archive") && !report.contains("send.archive"), "{report}");
}
