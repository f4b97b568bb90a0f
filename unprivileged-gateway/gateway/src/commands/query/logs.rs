//! `gateway logs`: prints stored log lines, or counts them by pattern.

use super::{Failure, TIMEOUT, each_page, nanoseconds, parameter, parameters, time};
use crate::cli::Format;
use crate::cli::query::{LEVELS, LogsQuery};
use crate::commands::client::Client;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, each, number, printable, table};
use serde_json::Value;
use std::io::{self, Write};

pub(super) fn show(
    client: &Client,
    query: &LogsQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let listing = &query.listing;
    let levels: Vec<&str> = LEVELS.into_iter().skip_while(|level| Some(*level) != query.level.as_deref()).collect();
    let filter = format!("{}&level={}", parameters(&listing.selection, &query.trace), levels.join(","));
    if query.patterns {
        let response = client.api(&format!("patterns?{filter}&q={}", parameter(&listing.grep)), TIMEOUT)?;
        return Ok(match listing.format {
            Format::Json => each(&response["patterns"]).try_for_each(|pattern| writeln!(out, "{pattern}")),
            Format::Text => patterns(&response, out),
        }?);
    }
    each_page(client, &format!("logs?{filter}"), listing, err, |lines| {
        lines.into_iter().try_for_each(|line| {
            if listing.format == Format::Json { writeln!(out, "{line}") } else { text(line, out) }
        })?;
        Ok(out.flush()?)
    })
}

fn text(line: &Value, out: &mut dyn Write) -> io::Result<()> {
    let body = line["line"]
        .as_str()
        .unwrap_or_default()
        .trim_end()
        .replace(|c: char| model::visible::is_hidden(c) && !matches!(c, '\n' | '\t'), " ");
    let level = if line["level"] == "unknown" { "-".to_owned() } else { printable(&line["level"], 8) };
    write!(out, "{} {level:5} ", time(nanoseconds(&line["ts_ns"]) / 1_000_000))?;
    if line["service"].as_str().is_some_and(|service| !service.is_empty()) {
        write!(out, "{}: ", printable(&line["service"], 64))?;
    }
    write!(out, "{}", body.replace('\n', "\n    "))?;
    for (name, value) in [("exception", &line["metadata"]["exception_message"]), ("trace", &line["trace_id"])] {
        if value.as_str().is_some_and(|text| !text.is_empty()) {
            write!(out, " {name}={}", printable(value, 200))?;
        }
    }
    writeln!(out)
}

fn patterns(response: &Value, out: &mut dyn Write) -> io::Result<()> {
    let row = |pattern: &Value| {
        let text = |key| printable(&pattern[key], 200);
        vec![
            pattern["count"].to_string(),
            time(number(&pattern["first_ms"])),
            text("level"),
            text("service"),
            text("pattern"),
        ]
    };
    let headers = [("LINES", Right), ("FIRST", Left), ("LEVEL", Left), ("SERVICE", Left), ("PATTERN", Left)];
    table(&headers, &each(&response["patterns"]).map(row).collect::<Vec<_>>(), out)?;
    let note = if response["sampled"] == true { " (estimated from a sample)" } else { "" };
    writeln!(
        out,
        "\n{} since {}{note}; {} with other patterns",
        counted(number(&response["matched"]), "line"),
        time(number(&response["covers"]["from_ms"])),
        response["other"]
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_missing_level_or_service_is_not_printed_as_a_name() {
        for (level, service, expected) in [
            ("info", "cart", "info  cart: hello"),
            ("unknown", "cart", "-     cart: hello"),
            ("unknown", "", "-     hello"),
        ] {
            let mut out = Vec::new();
            text(&json!({ "ts_ns": "0", "level": level, "service": service, "line": "hello" }), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), format!("1970-01-01T00:00:00.000Z {expected}\n"));
        }
    }
}
