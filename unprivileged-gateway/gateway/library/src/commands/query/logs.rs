//! `gateway logs`: prints stored log lines, or counts them.

use super::context::Context;
use super::pages::{Warnings, each_page, filters};
use super::{Failure, TIMEOUT, WAIT, counts, detail, nanoseconds, parameters, time};
use crate::cli::Format;
use crate::cli::query::{LEVELS, LogsQuery};
use crate::commands::client::{Client, WithJson};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, printable, table};
use api::{LogLine, LogPattern, PatternsResponse};
use std::io::{self, Write};

pub(super) fn show(
    client: &Client,
    query: &LogsQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let listing = &query.listing.with_words(&query.words);
    let levels: Vec<&str> = LEVELS.into_iter().skip_while(|level| Some(*level) != query.level).collect();
    let filter = format!("{}&level={}", parameters(&listing.selection, &query.trace), levels.join(","));
    if !listing.count_by.is_empty() {
        return counts::show(client, "line", &filter, listing, out, err);
    }
    if query.patterns {
        let path = format!("search/patterns?{filter}&{}&wait_ms={}", filters(listing), WAIT.as_millis());
        let response: PatternsResponse<WithJson<LogPattern>> = client.get(&path, TIMEOUT)?;
        Warnings::print_for_count(&response.searched.clone().unwrap_or_default(), err)?;
        return Ok(match listing.format {
            Format::Json => response.patterns.iter().try_for_each(|pattern| writeln!(out, "{}", pattern.json)),
            Format::Text => patterns(&response, out),
        }?);
    }
    let print = |WithJson { body, json }: &WithJson<LogLine>| {
        if listing.format == Format::Json {
            return Ok(format!("{json}\n").into_bytes());
        }
        let mark = query.context.map_or("", |_| if body.is_context { "  " } else { "> " });
        let mut out = mark.as_bytes().to_vec();
        text(body, query.raw, &mut out)?;
        let details = body.metadata.iter().filter(|(name, _)| listing.details && *name != "detected_level");
        details.into_iter().try_for_each(|(name, value)| writeln!(out, "{}", detail(name, value)))?;
        Ok::<_, io::Error>(out)
    };
    let mut context = query.context.map(|lines| Context::new(lines.into()));
    let path = format!("logs?{filter}&context={}", u8::from(context.is_some()));
    let mut has_printed = false;
    each_page(client, &path, listing, query.tail, err, |lines| {
        for line in lines {
            let Some(context) = &mut context else {
                out.write_all(&print(line)?)?;
                continue;
            };
            let Some(selected) = context.add(&line.body, print(line)?) else { continue };
            if std::mem::replace(&mut has_printed, true) && selected.is_apart && listing.format == Format::Text {
                writeln!(out, "--")?;
            }
            selected.lines.iter().try_for_each(|line| out.write_all(line))?;
        }
        out.flush()?;
        Ok(lines.iter().any(|line| !line.body.is_context))
    })
}

/// Returns the message of a line of JSON, followed by those of its other fields that the output does not have
/// elsewhere.
fn message_first(line: &str) -> Option<String> {
    const REPEATED: [&str; 9] =
        ["time", "ts", "timestamp", "@timestamp", "level", "lvl", "severity", "trace_id", "span_id"];

    let mut fields: Vec<[String; 2]> = Vec::new();
    let is_json = ::logs::parse::visit_json(line.as_bytes(), &mut |path, value| {
        if !value.is_object() && !value.is_array() {
            fields.push([path, &value.text()].map(|bytes| String::from_utf8_lossy(bytes).into_owned()));
        }
    });
    let position = |key: &&str| fields.iter().position(|[name, value]| name == key && !value.is_empty());
    let [_, message] = fields.remove(::logs::message::MESSAGE_KEYS.iter().filter(|_| is_json).find_map(position)?);

    let others = fields.iter().filter(|[name, _]| !REPEATED.contains(&&**name)).map(|[name, value]| {
        if value.contains(char::is_whitespace) { format!(" {name}=\"{value}\"") } else { format!(" {name}={value}") }
    });
    Some([message].into_iter().chain(others).collect())
}

fn text(line: &LogLine, is_raw: bool, out: &mut dyn Write) -> io::Result<()> {
    let shown = if is_raw { None } else { message_first(&line.line) };
    let body = shown
        .as_ref()
        .unwrap_or(&line.line)
        .trim_end()
        .replace(|c: char| model::visible::is_hidden(c) && !matches!(c, '\n' | '\t'), " ");
    let level = if line.level == "unknown" { "-".to_owned() } else { printable(&line.level, 8) };
    write!(out, "{} {level:5} ", time(nanoseconds(&line.ts_ns) / 1_000_000))?;
    if !line.service.is_empty() {
        write!(out, "{}: ", printable(&line.service, 64))?;
    }
    write!(out, "{}", body.replace('\n', "\n    "))?;
    for (name, value) in [("exception", line.metadata.get("exception_message")), ("trace", Some(&line.trace_id))] {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            write!(out, " {name}={}", printable(value, 200))?;
        }
    }
    writeln!(out)
}

fn patterns(response: &PatternsResponse<WithJson<LogPattern>>, out: &mut dyn Write) -> io::Result<()> {
    let row = |WithJson { body, .. }: &WithJson<LogPattern>| {
        let [level, service, pattern] = [&body.level, &body.service, &body.pattern].map(|text| printable(text, 200));
        vec![body.count.to_string(), time(body.first_ms), level, service, pattern]
    };
    let headers = [("LINES", Right), ("FIRST", Left), ("LEVEL", Left), ("SERVICE", Left), ("PATTERN", Left)];
    table(&headers, &response.patterns.iter().map(row).collect::<Vec<_>>(), out)?;
    let note = if response.sampled { " (estimated, because the lines have too many different texts)" } else { "" };
    let lines = counted(response.matched, "line");
    let since = time(response.covers.from_ms);
    writeln!(out, "\n{lines} since {since}{note}; {} with other patterns", response.other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_message_of_json_comes_first() {
        let line = r#"{"level":30,"time":1,"res":{"statusCode":404},"msg":"not found","tags":["a"],"by":"a b"}"#;
        assert_eq!(message_first(line).as_deref(), Some(r#"not found res.statusCode=404 tags.0=a by="a b""#));
        assert_eq!(message_first(r#"{"user":7}"#), None);
        assert_eq!(message_first("msg=plain"), None);
    }

    #[test]
    fn a_missing_level_or_service_is_not_printed_as_a_name() {
        for (level, service, expected) in [
            ("info", "cart", "info  cart: hello"),
            ("unknown", "cart", "-     cart: hello"),
            ("unknown", "", "-     hello"),
        ] {
            let mut out = Vec::new();
            let line = json!({ "ts_ns": "0", "level": level, "service": service, "line": "hello" });
            text(&serde_json::from_value(line).unwrap(), false, &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), format!("1970-01-01T00:00:00.000Z {expected}\n"));
        }
    }
}
