//! `gateway why`: prints what has become of the records of one pod, service, file, target or trace.

use crate::cli::Exit;
use crate::cli::why::{Subject, Why};
use crate::commands::client::{Client, ClientError, WithJson};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::{print, printable};
use api::WhyResponse;
use api::parameters::{Parameters, WhyParameters};
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

/// It leaves time for an edge on a slow link.
const TIMEOUT: Duration = Duration::from_secs(150);
const STEP_CHARS_MAX: usize = 80;

pub fn run(config: &Config, why: Why, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let Subject { pod, service, file, target, trace } = why.subject;
    // The probe knows a file by its absolute path.
    let file = file.map(|file| std::path::absolute(&file).map_or(file, |path| path.display().to_string()));
    let [namespace, pod, service, file, target, trace_id] =
        [why.namespace, pod, service, file, target, trace].map(Option::unwrap_or_default);
    let query = WhyParameters { namespace, pod, service, file, target, trace_id, from_ms: why.since }.encode();

    match Client::new(config).and_then(|client| client.get::<WithJson<WhyResponse>>(&format!("why?{query}"), TIMEOUT)) {
        Ok(response) => {
            print(&response, why.format.format, text, out)?;
            let is_complete = response.body.nodes.iter().all(|node| node.error.is_none());
            Ok(if is_complete { Exit::Success } else { Exit::Unavailable })
        }
        Err(ClientError::Refused { status: 400, message, .. }) => {
            writeln!(err, "error: {message}").map(|()| Exit::Usage)
        }
        Err(error) => error.report(err),
    }
}

fn text(response: &WhyResponse, out: &mut dyn Write) -> io::Result<()> {
    let names = Vec::from_iter(response.steps.iter().map(|step| printable(&step.step, STEP_CHARS_MAX)));
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0);
    for (name, step) in names.iter().zip(&response.steps) {
        writeln!(out, "{name:width$}  {}", printable(&step.text, usize::MAX))?;
    }
    print_missing(&response.nodes, out)?;
    writeln!(out, "\n{}", printable(&response.conclusion, usize::MAX))
}
