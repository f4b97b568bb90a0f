//! `gateway sampling`: tries the `tail_sampling` of a configuration on the spans that the running cluster has stored.

use crate::cli::Exit;
use crate::cli::sampling::SamplingArgs;
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::query::{TIMEOUT, finish};
use crate::commands::text::{counted, print, printable};
use api::{SamplingPreview, TraceTotals};
use config::Config;
use std::io::{self, Write};

/// Exits with 69 if a node has failed.
pub fn run(config: &Config, args: &SamplingArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let sampled = Vec::from_iter(config.send.sampled().map(|(name, _, sampling)| (name, sampling)));
    if sampled.is_empty() {
        writeln!(
            err,
            "error: no destination has `tail_sampling`; add it to a copy of the file, and name that with -c"
        )?;
        return Ok(Exit::Config);
    }
    let mut exit = Exit::Success;
    for (name, settings) in sampled {
        let path =
            format!("sampling/preview?from_ms={}&settings={}", args.since, encode(&serde_json::to_string(settings)?));
        let response: WithJson<SamplingPreview> = match Client::new(config).and_then(|to| to.get(&path, TIMEOUT)) {
            Ok(response) => response,
            Err(error) => return finish(Err(error.into()), err),
        };
        print(&response, args.format, |preview, out| table(name, preview, out), out)?;
        for (node, error) in response.body.nodes.iter().filter_map(|node| Some((&node.name, node.error.as_ref()?))) {
            writeln!(
                err,
                "error: the spans of node {} are missing: {}",
                printable(node, 200),
                printable(error, 1_000)
            )?;
            exit = Exit::Unavailable;
        }
    }
    Ok(exit)
}

fn table(name: &str, preview: &SamplingPreview, out: &mut dyn Write) -> io::Result<()> {
    let SamplingPreview { from_ms, sampled_one_in, all, kept, policies, .. } = preview;
    if all.traces == 0 {
        return writeln!(out, "otlp/{name}: no spans of that time are stored; `storage.retain.traces` keeps them");
    }
    let since = jiff::Timestamp::from_second((from_ms / 1000) as i64).unwrap_or_default();
    let estimate = if *sampled_one_in > 1 { format!(", estimated from 1 in {sampled_one_in}") } else { String::new() };
    writeln!(out, "otlp/{name}: {} since {since}{estimate}", counted(all.traces, "trace"))?;
    let names = policies.keys().map(|policy| printable(policy, 100));
    let rows: Vec<(String, &TraceTotals)> =
        names.zip(policies.values()).chain([("all policies".to_owned(), kept)]).collect();
    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
    writeln!(out, "{:width$}  {:>10}  {:>9}  {:>9}  {:>9}", "POLICY", "TRACES", "OF TRACES", "OF SPANS", "OF BYTES")?;
    for (name, totals) in rows {
        let share = |part: u64, whole: u64| format!("{:.1} %", 100.0 * part as f64 / whole.max(1) as f64);
        let [traces, spans, bytes] =
            [share(totals.traces, all.traces), share(totals.spans, all.spans), share(totals.bytes, all.bytes)];
        writeln!(out, "{name:width$}  {:>10}  {traces:>9}  {spans:>9}  {bytes:>9}", totals.traces)?;
    }
    Ok(())
}
