//! Scrapes the gateway's own `/metrics` within the process.
//!
//! It prints and parses the whole exposition of a few hundred KiB, so the result cannot differ from an external scrape.

use crate::LocalTarget;
use crate::local_scrape::LocalReadError;
use metrics::exposition::ParseError;
use metrics::exposition::text::{Line, Lines};
use metrics::series::SeriesWriter;
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::source::Source;
use telemetry::{Format, StatusSource, Telemetry};

/// The gateway as a target of the scraper.
pub struct SelfMetrics {
    telemetry: Telemetry,
    status: Arc<dyn StatusSource>,
    labels: BTreeMap<String, String>,
}

impl SelfMetrics {
    pub fn new(telemetry: Telemetry, status: Arc<dyn StatusSource>, labels: BTreeMap<String, String>) -> SelfMetrics {
        SelfMetrics { telemetry, status, labels }
    }
}

impl LocalTarget for SelfMetrics {
    fn job(&self) -> &str {
        "bulkhead"
    }

    fn labels(&self) -> Vec<(&str, &str)> {
        let with_value = self.labels.iter().filter(|(_, value)| !value.is_empty());
        with_value.map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    fn source(&self) -> Source {
        Source::SelfMetrics
    }

    fn read(&self, writer: &mut SeriesWriter, at_ms: i64) -> Result<(), LocalReadError> {
        let body = self.telemetry.exposition(Format::Classic, &self.status.snapshot())?;
        copy(&body, writer, at_ms).map_err(|fault| LocalReadError::Parse { why: fault.in_text(&body).to_string() })
    }
}

/// Writes every sample of a text exposition at `at_ms`.
fn copy(body: &[u8], writer: &mut SeriesWriter, at_ms: i64) -> Result<(), ParseError> {
    let mut lines = Lines::new(body, false);
    let mut about = ("", "");
    while let Some(line) = lines.line()? {
        match line {
            Line::Help { family, help } => about = (family, help),
            Line::Type { family, kind } => writer.family(family, kind, if about.0 == family { about.1 } else { "" }),
            Line::Unit { .. } => {}
            Line::Series { point, .. } => {
                let labels: Vec<_> = lines.labels().collect();
                let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
                // The name comes first.
                if let Some(((_, name), labels)) = labels.split_first() {
                    writer.sample(name, labels, point.value, at_ms);
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::series::{Part, parts};
    use model::signal::Signal;
    use telemetry::StatusSnapshot;

    struct Nothing;

    impl StatusSource for Nothing {
        fn snapshot(&self) -> StatusSnapshot {
            StatusSnapshot::default()
        }
    }

    #[test]
    fn every_exposition_line_is_a_series_with_its_value_type_and_help() {
        let telemetry = Telemetry::new();
        telemetry.accepted(Source::OtlpGrpc, Signal::Logs, 42, 4000);
        telemetry.dropped(Signal::Logs, "a \"rule\" with \\ and \n", 3);
        telemetry.committed("logs", 0.002);
        let printed = telemetry.exposition(Format::Classic, &StatusSnapshot::default()).unwrap();
        let printed = String::from_utf8(printed).unwrap();
        let mut writer = SeriesWriter::new(&[("job", "bulkhead"), ("instance", "n1")]);
        SelfMetrics::new(telemetry, Arc::new(Nothing), BTreeMap::new()).read(&mut writer, 7).unwrap();
        assert_eq!(writer.cut(), 0);
        let lines = printed.lines().filter(|line| !line.starts_with('#')).count();
        assert_eq!(writer.samples() as usize, lines);
        let raw = writer.finish();
        let all: Vec<Part<'_>> = parts(&raw).map(Result::unwrap).collect();
        let value = |name: &str, label: (&str, &str)| {
            all.iter().find_map(|part| match part {
                Part::Series(series) if series.name() == name && series.labels.contains(&label) => {
                    Some(series.samples[0])
                }
                _ => None,
            })
        };
        assert_eq!(value("bulkhead_accepted_records_total", ("source", "otlp/grpc")), Some((7, 42.0)));
        assert_eq!(value("bulkhead_dropped_records_total", ("rule", "a \"rule\" with \\ and \n")), Some((7, 3.0)));
        assert_eq!(value("bulkhead_wal_commit_seconds_bucket", ("le", "+Inf")), Some((7, 1.0)));
        assert_eq!(value("bulkhead_wal_commit_seconds_bucket", ("le", "0.001")), Some((7, 0.0)));
        let meaning = all.iter().find_map(|part| match part {
            Part::Family(family) if family.name == "bulkhead_accepted_records_total" => Some(*family),
            _ => None,
        });
        assert!(meaning.is_some_and(|family| family.kind.name() == "counter" && family.help.contains("synced")));
    }
}
