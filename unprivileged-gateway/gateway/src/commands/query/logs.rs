//! `gateway logs`.

use super::{Failure, TIMEOUT, each_page, nanoseconds, parameter, parameters, time};
use crate::cli::Format;
use crate::cli::query::{LEVELS, LogsQuery};
use crate::commands::client::Client;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{each, number, table, words};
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
        let answer = client.api(&format!("patterns?{filter}&q={}", parameter(&listing.grep)), TIMEOUT)?;
        return Ok(match listing.format {
            Format::Json => each(&answer["patterns"]).try_for_each(|pattern| writeln!(out, "{pattern}")),
            Format::Text => patterns(&answer, out),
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
    let (level, service) = (words(&line["level"], 8), words(&line["service"], 64));
    write!(
        out,
        "{} {level:5} {service}: {}",
        time(nanoseconds(&line["ts_ns"]) / 1_000_000),
        body.replace('\n', "\n    ")
    )?;
    for (name, value) in [("exception", &line["metadata"]["exception_message"]), ("trace", &line["trace_id"])] {
        if value.as_str().is_some_and(|text| !text.is_empty()) {
            write!(out, " {name}={}", words(value, 200))?;
        }
    }
    writeln!(out)
}

fn patterns(answer: &Value, out: &mut dyn Write) -> io::Result<()> {
    let row = |pattern: &Value| {
        let text = |key| words(&pattern[key], 200);
        vec![
            pattern["count"].to_string(),
            time(number(&pattern["first_ms"])),
            text("level"),
            text("service"),
            text("pattern"),
        ]
    };
    let heads = [("LINES", Right), ("FIRST", Left), ("LEVEL", Left), ("SERVICE", Left), ("PATTERN", Left)];
    table(&heads, &each(&answer["patterns"]).map(row).collect::<Vec<_>>(), out)?;
    let how = if answer["sampled"] == true { ", counted by a sample" } else { "" };
    writeln!(
        out,
        "\n{} lines since {}{how}; {} have other patterns",
        answer["matched"],
        time(number(&answer["covers"]["from_ms"])),
        answer["other"]
    )
}
