//! `gateway parse`: shows what the rules make of a sample of a log, record by record. It needs no running gateway.

use crate::cli::{Exit, Format, ParseRequest};
use crate::commands::text::printable;
use api::{SampleRecord, SampleStep};
use config::Config;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use store::process::sample::{self, Sample};

/// Only this much of a file is read.
const SAMPLE_BYTES_MAX: u64 = 4 << 20;
const SAMPLE_LINES_MAX: usize = 50_000;

/// `config` is `None` if no configuration file was given.
pub fn run(
    config: Option<&Config>,
    request: &ParseRequest,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let (text, is_cut) = match read(request) {
        Ok(read) => read,
        Err(e) => {
            writeln!(err, "error: cannot read {}: {e}", request.file.display())?;
            return Ok(Exit::Config);
        }
    };
    let parse = request.parse.as_deref().or(config.is_none().then_some("auto"));
    let sample = Sample { text: &text, source: request.source.as_deref(), parse };
    let response = match sample::records(config.unwrap_or(&Config::default()), &sample, telemetry::now_ns()) {
        Ok(response) => response,
        Err(why) => {
            writeln!(err, "error: {why}")?;
            return Ok(Exit::Config);
        }
    };
    if is_cut {
        writeln!(err, "note: only the first {} bytes of the file were read", text.len())?;
    }
    match request.format {
        Format::Json => writeln!(out, "{:#}", serde_json::json!(response))?,
        Format::Text => as_text(&response.records, out)?,
    }
    Ok(Exit::Success)
}

/// Returns the whole lines at the start of the file, and whether there are more.
fn read(request: &ParseRequest) -> io::Result<(Vec<u8>, bool)> {
    let input: Box<dyn Read> = if request.file.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(std::fs::File::open(&request.file)?)
    };
    let mut text = Vec::new();
    input.take(SAMPLE_BYTES_MAX).read_to_end(&mut text)?;
    let is_full = text.len() as u64 == SAMPLE_BYTES_MAX;
    let lines = text.split_inclusive(|byte| *byte == b'\n').take(SAMPLE_LINES_MAX).enumerate();
    let whole = lines.filter(|(index, line)| *index == 0 || !is_full || line.ends_with(b"\n"));
    let len = whole.map(|(_, line)| line.len()).sum();
    let is_cut = is_full || len < text.len();
    text.truncate(len);
    // The probe also takes a carriage return for the end of a line, in a file that has no line feeds.
    if !text.contains(&b'\n') {
        for byte in text.iter_mut().filter(|byte| **byte == b'\r') {
            *byte = b'\n';
        }
    }
    Ok((text, is_cut))
}

/// Returns the lines that show a statement and its result.
pub(super) fn described(step: &SampleStep) -> String {
    let result: Vec<String> = match &step.failure {
        Some(why) => vec![format!("failed: {why}")],
        None if !step.has_run => vec!["skipped, because its condition does not hold".to_owned()],
        None if step.fields.is_empty() => vec!["nothing has changed".to_owned()],
        None => step.fields.iter().map(|(path, value)| format!("{path} = {}", printable(value, usize::MAX))).collect(),
    };
    let result: String = result.iter().map(|line| format!("                {line}\n")).collect();
    format!("  statement   {}\n{result}", printable(&step.statement, usize::MAX))
}

fn as_text(records: &[SampleRecord], out: &mut dyn Write) -> io::Result<()> {
    let pairs = |pairs: &BTreeMap<String, String>| {
        let texts: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        Some(texts.join(" ")).filter(|text| !text.is_empty())
    };
    for record in records {
        let time = if record.has_own_time { &record.time } else { "(time of reading)" };
        writeln!(out, "line {}  {time}  {}", record.line_number, record.level.as_deref().unwrap_or("(no level)"))?;
        let level_from = record.level_from.as_ref().map(|origin| format!("; level from {origin}")).unwrap_or_default();
        let read_as =
            record.format.as_ref().map(|format| format!("{format}; time from {}{level_from}", record.time_from));
        let rows = [
            ("read as", read_as),
            ("dropped by", record.dropped_by.clone()),
            ("trace", record.trace_id.clone()),
            ("span", record.span_id.clone()),
            ("labels", pairs(&record.labels)),
            ("metadata", pairs(&record.metadata)),
        ];
        let problems = record.failures.iter().map(|failure| ("problem", Some(failure.clone())));
        for (name, value) in rows.into_iter().chain(problems) {
            value.iter().try_for_each(|value| writeln!(out, "  {name:<10}  {value}"))?;
        }
        for step in &record.steps {
            write!(out, "{}", described(step))?;
        }
        record.line.split('\n').try_for_each(|line| writeln!(out, "  | {line}"))?;
        writeln!(out)?;
    }
    let count = |is_counted: fn(&SampleRecord) -> bool| records.iter().filter(|record| is_counted(record)).count();
    writeln!(
        out,
        "records: {}, dropped: {}, with a time of their own: {}, with a level: {}, with a problem: {}",
        records.len(),
        count(|record| record.dropped_by.is_some()),
        count(|record| record.has_own_time),
        count(|record| record.level.is_some()),
        count(|record| !record.failures.is_empty()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request, load_with_texts};

    const RULES: &str = "storage: { path: /unused }
local_view: {}
probe: {}
logs: { files: { app: { parse: { format: logfmt, labels: { zone: z }, metadata: all } } } }
process: [ { name: quiet, signal: logs, drop: { level: debug } } ]";

    fn shown(rules: Option<&str>, source: Option<&str>, parse: Option<&str>, text: &str) -> (Exit, String) {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let file = dir.path().join("app.log");
        std::fs::write(&file, text).expect("failed to write the sample");
        let load = |rules: &str| {
            load_with_texts(&Request::default(), &[("x".into(), rules.into())], &FakeEnvironment::default())
        };
        let config = rules.map(|rules| load(rules).unwrap_or_else(|e| panic!("{e}")).config);
        let request =
            ParseRequest { file, source: source.map(Into::into), parse: parse.map(Into::into), format: Format::Text };
        let mut out = Vec::new();
        let mut err = Vec::new();
        let exit = run(config.as_ref(), &request, &mut out, &mut err).expect("failed to write the output");
        (exit, String::from_utf8_lossy(&[out, err].concat()).into_owned())
    }

    #[test]
    fn each_record_is_shown_with_what_the_rules_made_of_it() {
        let expected = r#"line 1  2026-03-01T10:00:00Z  warn
  read as     logfmt; time from the key `ts`; level from the key `level`
  labels      job="app" zone="a"
  metadata    user="ann"
  | ts=2026-03-01T10:00:00Z level=warn z=a user=ann
  |   and more

line 3  (time of reading)  debug
  read as     logfmt; time from the moment of reading; level from the key `level`
  dropped by  quiet
  labels      job="app"
  | level=debug

line 4  2026-03-01T10:00:00.000000001Z  (no level)
  read as     text; time from the record before
  labels      job="app"
  problem     logs.files.app.parse: the record does not have the format
  | plain

records: 3, dropped: 1, with a time of their own: 2, with a level: 2, with a problem: 1
"#;
        let text = "ts=2026-03-01T10:00:00Z level=warn z=a user=ann\n  and more\nlevel=debug\nplain";
        assert_eq!(shown(Some(RULES), Some("app"), None, text), (Exit::Success, expected.to_owned()));
        assert!(
            shown(None, Some("pods"), None, text).1.contains("records: 3, dropped: 0, with a time of their own: 1")
        );
        assert!(shown(Some(RULES), Some("app"), Some("off"), text).1.contains("records: 4, dropped: 1"));
    }

    #[test]
    fn an_invalid_source_or_setting_is_explained() {
        let cases = [
            (Some("web"), None, "unknown source `web`; use `app`, `pods`"),
            (None, Some("jsno"), "`parse` must be one of"),
            (None, Some("{ time: { zone: Mars } }"), "`time.zone` is an unknown time zone: `Mars`"),
        ];
        for (source, parse, expected) in cases {
            let (exit, text) = shown(Some(RULES), source, parse, "x\n");
            assert!(exit == Exit::Config && text.contains(expected), "{text}");
        }
    }
}
