//! `gateway services`, `logs`, `traces`, `metrics`, `profile`, `usage` and `top --by`: queries of the running gateway.
//!
//! Lists are fetched and printed one page at a time. Times are in UTC. Control characters in stored text never reach
//! the terminal.

mod context;
mod counts;
pub(super) mod effect;
mod figures;
mod function_names;
mod logs;
mod metrics;
mod pages;
mod profile;
mod service_changes;
mod services;
mod services_page;
mod traces;
mod usage;

use crate::cli::Exit;
use crate::cli::query::TimeRange;
use crate::cli::query::{Query, Selection};
use crate::commands::client::{Client, ClientError, encode};
use crate::commands::text::printable;
use crate::streams;
use api::UsageResponse;
use config::Config;
use model::visible::Escaping;
use serde_json::Value;
use std::io::{self, Write};
use std::time::Duration;

/// The timeout is long because a profile that covers days is computed in one request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);
/// The gateway returns what it has shortly before the request would time out.
const WAIT: Duration = TIMEOUT.saturating_sub(Duration::from_secs(30));
const DEFAULT_SINCE_MS: u64 = 15 * 60_000;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Client(#[from] ClientError),
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error("{0}")]
    Other(String),
}

pub fn run(config: &Config, query: &Query, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    if query.range().is_some_and(TimeRange::is_reversed) {
        return finish(Err(Failure::Other("no records match; --until is before --since".into())), err);
    }
    let out = &mut Escaping(io::BufWriter::new(out));
    let result = Client::new(config).map_err(Failure::from).and_then(|client| match query {
        Query::Logs(query) => logs::show(&client, query, out, err),
        Query::Traces(query) => traces::show(&client, query, out, err),
        // pprof is binary and must not be escaped. The text formats are escaped when they are generated.
        Query::Profile(query) => profile::show(&client, query, &mut out.0, err),
        Query::Metrics(query) => metrics::show(&client, query, out),
        Query::Services(query) => services::show(&client, query, out),
        Query::Usage { by, format, is_local } => services::usage(&client, by, *is_local, *format, out),
        Query::Causes(query) => usage::show(&client, query, out, err),
        Query::Status { is_local } => {
            Ok(writeln!(out, "{:#}", client.get::<Value>(super::top::status_path(*is_local), TIMEOUT)?)?)
        }
    });
    streams::flush(out)?;
    finish(result, err)
}

pub(super) fn finish(result: Result<(), Failure>, err: &mut dyn Write) -> io::Result<Exit> {
    let (exit, message) = match result {
        Ok(()) => return Ok(Exit::Success),
        Err(Failure::Output(error)) => return Err(error),
        Err(Failure::Client(ClientError::Refused { status: 422, message, .. })) => (Exit::Config, message),
        Err(
            Failure::Other(message) | Failure::Client(ClientError::Refused { status: 400 | 404 | 409, message, .. }),
        ) => (Exit::Failed, message),
        Err(failure) => (Exit::Unavailable, failure.to_string()),
    };
    writeln!(err, "error: {message}")?;
    Ok(exit)
}

fn parameter(value: &Option<impl ToString>) -> String {
    value.as_ref().map(|value| encode(&value.to_string())).unwrap_or_default()
}

/// A search for one trace has no default time limit, because a trace ID is cheap to find.
fn parameters(selection: &Selection, trace: &Option<String>) -> String {
    let default_ms = trace.is_none().then(|| telemetry::unix_ms() - DEFAULT_SINCE_MS);
    format!(
        "service={}&{}&trace_id={}&scope={}",
        parameter(&selection.service),
        selection.range.parameters(default_ms),
        parameter(trace),
        if selection.local { "node" } else { "cluster" }
    )
}

/// Returns an explanation if the gateway has not received any record of a service.
fn unknown_service(client: &Client, name: &str) -> Option<String> {
    let senders = client.get::<UsageResponse>("usage?scope=cluster", TIMEOUT).ok()?.rows;
    let services = client.get::<api::ServicesResponse>("services?scope=cluster", TIMEOUT).unwrap_or_default().services;
    let known = senders.iter().map(|row| &*row.name).chain(services.iter().map(|row| &*row.name));
    if known.clone().any(|known| known == name) {
        return None;
    }
    let help = match config::nearest(name, known) {
        Some(near) => format!("did you mean `{}`?", printable(near, 64)),
        None => "`gateway top --by service` lists the known ones, and `--since all` searches older records".into(),
    };
    Some(format!("no service named `{}` has sent data since the gateway started; {help}", printable(name, 64)))
}

/// Formats one attribute for `--details`. The further lines of a value, such as a stack trace, are indented.
fn detail(name: &str, value: &str) -> String {
    let lines: Vec<String> = value.trim_end().lines().map(|line| printable(line, usize::MAX)).collect();
    let separator = if lines.len() > 1 { "\n        " } else { " " };
    format!("    {}:{separator}{}", printable(name, 200), lines.join(separator))
}

/// The API encodes nanoseconds as strings.
fn nanoseconds(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

fn time(ms: u64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(ms as i64).unwrap_or_default())
}

/// Formats a time to the second, or to the minute, without its date if that is today's. `--since` accepts the result.
fn short_time(ms: u64, with_seconds: bool) -> String {
    const DAY_MS: u64 = 86_400_000;
    let date = if ms / DAY_MS == telemetry::unix_ms() / DAY_MS { "" } else { "%Y-%m-%dT" };
    let format = [date, if with_seconds { "%H:%M:%SZ" } else { "%H:%MZ" }].concat();
    jiff::Timestamp::from_millisecond(ms as i64).unwrap_or_default().strftime(&format).to_string()
}

fn duration(ns: f64) -> String {
    if ns < 1e9 { format!("{:.1} ms", ns / 1e6) } else { format!("{:.2} s", ns / 1e9) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request};

    #[test]
    fn a_closed_pipe_does_not_hide_the_failure_of_a_query() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("gateway.yaml");
        let storage = directory.path().join("wal");
        let text = format!("storage: {{ path: '{}' }}\nhttp: {{ listen: '127.0.0.1:9' }}\n", storage.display());
        std::fs::write(&file, text).unwrap();
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = config::load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));

        let mut unread = io::BufWriter::new(io::pipe().unwrap().1);
        writeln!(unread, "an earlier line").unwrap();
        let exit = run(&loaded.config, &Query::Status { is_local: true }, &mut unread, &mut io::sink());
        assert_eq!(exit.unwrap(), Exit::Unavailable);
    }
}
