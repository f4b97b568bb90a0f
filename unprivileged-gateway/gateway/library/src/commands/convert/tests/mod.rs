//! Tests of `gateway convert` on files in a temporary directory.

mod stages;

use super::*;
use convert::SourceFormat;

fn converted(files: &[(&str, &str)], input: &str) -> (Exit, String, String, String) {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).expect("the file is written");
    }
    let report = dir.path().join("report.md");
    let task = ConvertRequest {
        trial: None,
        from: SourceFormat::Alloy,
        files: vec![dir.path().join(input)],
        output: None,
        send_to: None,
        report: Some(report.clone()),
        targets: files
            .iter()
            .filter(|(name, _)| name.ends_with(".json"))
            .map(|(name, _)| dir.path().join(name))
            .collect(),
    };
    let mut out = Vec::new();
    let mut err = Vec::new();
    let exit = run(&task, &mut out, &mut err).expect("writing to a Vec cannot fail");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    (exit, text(out), text(err), std::fs::read_to_string(report).unwrap_or_default())
}

const LISTENER: &str =
    "otelcol.receiver.otlp \"in\" {\n  grpc { }\n  output { traces = [otelcol.exporter.otlp.out.input] }\n}\n";
const OUT: &str = "otelcol.exporter.otlp \"out\" {\n  client { endpoint = \"http://127.0.0.1:9\" }\n}\n";

#[test]
fn a_directory_is_one_configuration_and_losses_have_their_own_exit_code() {
    let (exit, yaml, err, report) = converted(&[("a.alloy", LISTENER), ("b.alloy", OUT), ("c.txt", "}")], "");
    assert_eq!((exit, err.as_str()), (Exit::Success, ""));
    assert!(yaml.contains("grpc: \"0.0.0.0:4317\"") && report.contains("otelcol.exporter.otlp.out"), "{yaml}{report}");
    let lossy = format!("{LISTENER}{OUT}faro.receiver \"web\" {{ }}\n");
    let (exit, _, err, _) = converted(&[("a.alloy", &lossy)], "a.alloy");
    assert_eq!(exit, Exit::IncompleteConversion);
    assert!(err.starts_with("lost: ") && err.contains("a.alloy:8: faro.receiver.web"), "{err}");
}

#[test]
fn a_module_is_imported_from_beside_the_file() {
    let main = "import.file \"lib\" { filename = \"lib.alloy\" }\nlib.all \"x\" { }\n";
    let module = format!("declare \"all\" {{\n{LISTENER}{OUT}}}\n");
    let (exit, yaml, err, _) = converted(&[("a.alloy", main), ("lib.alloy", &module)], "a.alloy");
    assert_eq!((exit, err.as_str()), (Exit::Success, ""));
    assert!(yaml.contains("127.0.0.1:9"), "{yaml}");
}

#[test]
fn a_target_that_is_no_longer_scraped_is_a_loss() {
    let scrape = "prometheus.scrape \"s\" {\n  targets = [{ __address__ = \"a:1\" }]\n  forward_to = \
        [prometheus.remote_write.p.receiver]\n}\n\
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
        (Exit::Success, "targets: unchanged: 1, changed labels: 0, through monitors: 0, lost: 0, new: 0\n")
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
    assert!(err.contains("t.json: no target list found"), "{err}");
}

#[test]
fn unreadable_input_is_reported_and_nothing_is_written() {
    let (exit, out, err, report) = converted(&[("a.alloy", "x = [\n")], "a.alloy");
    assert_eq!((exit, out.as_str(), report.as_str()), (Exit::Config, "", ""));
    assert!(err.contains("a.alloy:2:1") || err.contains("a.alloy:1:"), "{err}");
    let (exit, _, err, _) = converted(&[], "");
    assert_eq!(exit, Exit::Config);
    assert!(err.contains("contains no *.alloy files"), "{err}");
}
