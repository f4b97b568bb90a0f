#![forbid(unsafe_code)]
//! Guarantees of the conversion: known files give known results, secrets are never copied, and no input causes a panic.
//!
//! Expected results are next to their inputs; run with `BULKHEAD_REGENERATE=1` after a change and review the diff.

mod accounting;
mod archives;
mod azure;
mod beside;
mod collector;
mod connections;
mod connectors;
mod exporters;
mod filelog;
mod forms;
mod hostile;
mod kafka;
mod kubernetes;
mod meaning;
mod metrics;
mod modules;
mod parsing;
mod parts;
mod pipelines;
mod pod_logs;
mod releases;
mod routes;
mod scraping;
mod shape;
mod sources;
mod switching;

use convert::{Converted, Input, SourceFormat, convert};
use std::path::{Path, PathBuf};

fn tests_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")
}

fn alloy(text: &str) -> Converted {
    let input = Input { name: "config.alloy".into(), text: text.into() };
    convert(SourceFormat::Alloy, vec![input]).unwrap_or_else(|unreadable| panic!("{unreadable}"))
}

/// Compares a text with the content of a file, or regenerates the file.
fn assert_same(path: &Path, text: &str) {
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        std::fs::write(path, text).expect("failed to write the expected output");
    }
    let kept = std::fs::read_to_string(path).unwrap_or_default();
    assert_eq!(kept, text, "{} is out of date; run with BULKHEAD_REGENERATE=1 and review the diff", path.display());
}

#[test]
fn whole_deployments_match_their_golden_files() {
    let all = [
        (SourceFormat::Alloy, "alloy/gateway.alloy", 0),
        (SourceFormat::Alloy, "alloy/collector.alloy", 0),
        (SourceFormat::Alloy, "alloy/stages.alloy", 0),
        (SourceFormat::AlloyChart, "alloy/gateway-values.yml", 0),
        (SourceFormat::Alloy, "alloy/collector-values.yml", 0),
        (SourceFormat::Prometheus, "others/prometheus.yml", 2),
        (SourceFormat::Promtail, "others/promtail.yml", 0),
        (SourceFormat::Promtail, "others/parsing.yml", 0),
        (SourceFormat::Otelcol, "others/filelog.yml", 0),
        (SourceFormat::Otelcol, "others/otelcol.yml", 0),
        (SourceFormat::Alloy, "alloy/kubernetes.alloy", 0),
        (SourceFormat::Alloy, "others/agent.yml", 0),
        (SourceFormat::Alloy, "alloy/site.alloy", 0),
        (SourceFormat::Otelcol, "others/site.yml", 0),
    ];
    for (from, file, losses) in all {
        let path = tests_dir().join(file);
        let text = std::fs::read_to_string(&path).expect("failed to read the test file");
        let name = path.file_name().expect("the path should have a file name").to_string_lossy().into_owned();
        let result = convert(from, vec![Input { name, text }]).unwrap_or_else(|unreadable| panic!("{unreadable}"));
        assert_eq!(result.losses.len(), losses, "{:#?}", result.losses);
        assert_same(&path.with_extension("gateway.yaml"), &result.yaml);
        assert_same(&path.with_extension("report.md"), &result.report);
    }
}

/// Returns the code block of `docs/guides/converting.md` that begins with this fence, and its range.
fn block<'a>(page: &'a str, fence: &str) -> (&'a str, std::ops::Range<usize>) {
    let from = page.find(fence).expect("the guide should have a code block of this kind") + fence.len();
    let to = from + page[from..].find("```").expect("the code block should be closed");
    (&page[from..to], from..to)
}

#[test]
fn example_of_the_guide_matches_the_actual_output() {
    let path = tests_dir().join("../../../docs/guides/converting.md");
    let page = std::fs::read_to_string(&path).expect("failed to read the guide");
    let done = alloy(block(&page, "```alloy\n").0);
    assert_eq!(done.losses, [""; 0]);
    let mut current = page.clone();
    current.replace_range(block(&page, "```yaml\n").1, &done.yaml);
    assert_same(&path, &current);
}
