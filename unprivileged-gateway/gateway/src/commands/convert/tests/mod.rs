//! Tests of `gateway convert` on files in a temporary directory.

mod stages;

use super::*;

fn converted(files: &[(&str, &str)], named: &str) -> (Exit, String, String, String) {
    let folder = tempfile::tempdir().expect("a folder for the test");
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).expect("the file is written");
    }
    let report = folder.path().join("report.md");
    let task = ConvertRequest {
        from: SourceFormat::Alloy,
        files: vec![folder.path().join(named)],
        output: None,
        report: Some(report.clone()),
        targets: files
            .iter()
            .filter(|(name, _)| name.ends_with(".json"))
            .map(|(name, _)| folder.path().join(name))
            .collect(),
    };
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let exit = run(&task, &mut out, &mut err).expect("memory takes every answer");
    let text = |bytes| String::from_utf8(bytes).expect("answers are text");
    (exit, text(out), text(err), std::fs::read_to_string(report).unwrap_or_default())
}

const LISTENER: &str =
    "otelcol.receiver.otlp \"in\" {\n  grpc { }\n  output { traces = [otelcol.exporter.otlp.out.input] }\n}\n";
const OUT: &str = "otelcol.exporter.otlp \"out\" {\n  client { endpoint = \"http://127.0.0.1:9\" }\n}\n";

#[test]
fn a_folder_is_one_configuration_and_losses_have_a_code_of_their_own() {
    let (exit, yaml, err, report) = converted(&[("a.alloy", LISTENER), ("b.alloy", OUT), ("c.txt", "}")], "");
    assert_eq!((exit, err.as_str()), (Exit::Success, ""));
    assert!(yaml.contains("grpc: \"0.0.0.0:4317\"") && report.contains("otelcol.exporter.otlp.out"), "{yaml}{report}");
    let lossy = format!("{LISTENER}{OUT}faro.receiver \"web\" {{ }}\n");
    let (exit, _, err, _) = converted(&[("a.alloy", &lossy)], "a.alloy");
    assert_eq!(exit, Exit::IncompleteConversion);
    assert!(err.starts_with("lost: ") && err.contains("a.alloy:8: faro.receiver.web"), "{err}");
}

#[test]
fn a_target_that_nothing_would_scrape_any_more_is_a_loss() {
    let scrape = "prometheus.scrape \"s\" {\n  targets = [{ __address__ = \"a:1\" }]\n  forward_to = [prometheus.remote_write.p.receiver]\n}\n\
            prometheus.remote_write \"p\" {\n  endpoint {\n    url = \"http://p/w\"\n  }\n}\n";
    let saved = |address: &str| {
        format!(
            r#"{{"data": {{"activeTargets": [{{"scrapePool": "s", "scrapeUrl": "http://{address}/metrics", "discoveredLabels": {{"__address__": "{address}"}},
                "labels": {{"instance": "{address}", "job": "prometheus.scrape.s"}}}}]}}}}"#
        )
    };
    let (exit, _, err, report) = converted(&[("a.alloy", scrape), ("t.json", &saved("a:1"))], "a.alloy");
    assert_eq!(
        (exit, err.as_str()),
        (Exit::Success, "targets: scraped as before: 1, with other labels: 0, through monitors: 0, lost: 0, new: 0\n")
    );
    assert!(report.contains("## Targets"), "{report}");
    let (exit, _, err, report) = converted(&[("a.alloy", scrape), ("t.json", &saved("b:1"))], "a.alloy");
    assert_eq!(exit, Exit::IncompleteConversion);
    assert!(
        err.starts_with("lost: ") && err.contains("http://b:1/metrics") && report.contains("### New targets"),
        "{err}{report}"
    );
    let (exit, out, err, _) = converted(&[("a.alloy", scrape), ("t.json", "{}")], "a.alloy");
    assert_eq!((exit, out.as_str()), (Exit::Config, ""));
    assert!(err.contains("t.json: no targets are listed there"), "{err}");
}

#[test]
fn unreadable_input_is_reported_and_nothing_is_written() {
    let (exit, out, err, report) = converted(&[("a.alloy", "x = [\n")], "a.alloy");
    assert_eq!((exit, out.as_str(), report.as_str()), (Exit::Config, "", ""));
    assert!(err.contains("a.alloy:2:1") || err.contains("a.alloy:1:"), "{err}");
    let (exit, _, err, _) = converted(&[], "");
    assert_eq!(exit, Exit::Config);
    assert!(err.contains("holds no *.alloy file"), "{err}");
}
