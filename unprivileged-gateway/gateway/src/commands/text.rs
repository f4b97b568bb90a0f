//! Formats tables, sizes and ages for a terminal.
//!
//! Control characters and bidirectional overrides in untrusted text are removed.
//! Wide characters are counted as one column, so they misalign a table.

use model::visible::is_hidden;
use serde_json::Value;
use std::io::{self, Write};
use telemetry::now_ns;

/// The maximum width of a text column.
const TEXT_CHARS_MAX: usize = 80;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Alignment {
    Left,
    Right,
}
use Alignment::{Left, Right};

pub(crate) fn table(headers: &[(&str, Alignment)], rows: &[Vec<String>], out: &mut dyn Write) -> io::Result<()> {
    let column_width = |i: usize, header: &str| {
        rows.iter().map(|row| row[i].chars().count()).chain([header.len()]).max().unwrap_or_default()
    };
    let widths: Vec<usize> = headers.iter().enumerate().map(|(i, (header, _))| column_width(i, header)).collect();
    let mut print = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for ((cell, (_, alignment)), width) in cells.zip(headers).zip(&widths) {
            let pad = " ".repeat(width.saturating_sub(cell.chars().count()));
            line += &match alignment {
                Left => format!("{cell}{pad}  "),
                Right => format!("{pad}{cell}  "),
            };
        }
        writeln!(out, "{}", line.trim_end())
    };
    print(&mut headers.iter().map(|(header, _)| *header))?;
    rows.iter().try_for_each(|row| print(&mut row.iter().map(String::as_str)))
}

pub(crate) fn number(v: &Value) -> u64 {
    v.as_u64().unwrap_or(0)
}

/// Formats a number of bytes, such as `1.5 MiB`.
pub(crate) fn size(v: &Value) -> String {
    let bytes = number(v);
    let units = ["KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = None;
    for next in units {
        if value < 1024.0 {
            break;
        }
        (value, unit) = (value / 1024.0, Some(next));
    }
    unit.map_or_else(|| format!("{bytes} B"), |unit| format!("{value:.1} {unit}"))
}

/// Formats a duration with at most two units, such as `3 h 12 min`.
pub(crate) fn age(seconds: f64) -> String {
    let s = seconds as u64;
    match s {
        0..60 => format!("{s} s"),
        60..3600 => format!("{} min {} s", s / 60, s % 60),
        3600..86400 => format!("{} h {} min", s / 3600, s % 3600 / 60),
        _ => format!("{} d {} h", s / 86400, s % 86400 / 3600),
    }
}

fn timestamp(ms: &Value) -> String {
    let at = ms.as_i64().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.map_or("-".to_owned(), |at| at.to_string())
}

/// Returns untrusted text as one line of at most `max` characters, plus an ellipsis if it is truncated.
pub(crate) fn printable(v: &Value, max: usize) -> String {
    let text = v.as_str().unwrap_or("-");
    let mut line: String = text.chars().map(|c| if is_hidden(c) { ' ' } else { c }).take(max).collect();
    if text.chars().nth(max).is_some() {
        line.push('…');
    }
    line
}

/// Percent-encodes a value for a query string.
pub fn escape(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'-' | b'_' | b'.' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}

pub(crate) fn each(v: &Value) -> impl Iterator<Item = &Value> {
    v.as_array().into_iter().flatten()
}

fn storage_header(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    let usage = match v["pid"].as_u64() {
        Some(pid) => format!("in use by process {pid}, read through its API"),
        None => "not in use, read from disk".to_owned(),
    };
    writeln!(out, "{}: {usage}; node {}", printable(&v["path"], usize::MAX), printable(&v["node"], 32))?;
    each(&v["problems"]).try_for_each(|problem| writeln!(out, "problem: {}", printable(problem, usize::MAX)))
}

/// Prints the output of `gateway wal stats`.
pub fn stats(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    storage_header(v, out)?;
    let bytes: u64 = each(&v["logs"]).map(|log| number(&log["bytes"])).sum();
    writeln!(out, "{} of at most {}\n", size(&bytes.into()), size(&v["max_bytes"]))?;
    let rows: Vec<Vec<String>> = each(&v["logs"])
        .map(|log| {
            let oldest = number(&log["oldest_seq"])..number(&log["next_seq"]);
            let state = match log["closed"].as_str() {
                Some(_) => format!("closed: {}", printable(&log["closed"], TEXT_CHARS_MAX)),
                None => printable(&log["state"], TEXT_CHARS_MAX),
            };
            vec![
                printable(&log["name"], 16),
                size(&log["bytes"]),
                number(&log["segments"]).to_string(),
                format!("{}..{}", oldest.start, oldest.end),
                log["fill"].as_f64().map_or("-".to_owned(), |fill| format!("{:.0} %", fill * 100.0)),
                state,
            ]
        })
        .collect();
    let headers =
        [("WAL", Left), ("SIZE", Right), ("SEGMENTS", Right), ("FRAMES", Right), ("FULL", Right), ("STATE", Left)];
    table(&headers, &rows, out)?;
    let rows: Vec<Vec<String>> = each(&v["logs"])
        .flat_map(|log| each(&log["destinations"]).map(move |d| (log, d)))
        .map(|(log, d)| {
            let waiting = &d["waiting"];
            vec![
                printable(&d["destination"], TEXT_CHARS_MAX),
                printable(&log["name"], 16),
                number(&waiting["records"]).to_string(),
                size(&waiting["bytes"]),
                waiting["oldest_age_s"].as_f64().map_or("-".to_owned(), age),
                number(&d["next_seq"]).to_string(),
                d["configured"].as_bool().map_or("unknown", |yes| if yes { "yes" } else { "no" }).to_owned(),
            ]
        })
        .collect();
    writeln!(out)?;
    let headers = [
        ("DESTINATION", Left),
        ("WAL", Left),
        ("WAITING", Right),
        ("SIZE", Right),
        ("OLDEST", Right),
        ("NEXT", Right),
        ("CONFIGURED", Left),
    ];
    table(&headers, &rows, out)
}

/// Prints the output of `gateway wal verify`.
pub fn verified(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    storage_header(v, out)?;
    writeln!(out)?;
    let rows: Vec<Vec<String>> = each(&v["logs"])
        .map(|log| {
            vec![
                printable(&log["name"], 16),
                number(&log["segments"]).to_string(),
                number(&log["frames"]).to_string(),
                number(&log["records"]).to_string(),
                size(&log["payload_bytes"]),
                number(&log["lost_records"]).to_string(),
                size(&(number(&log["damaged_bytes"]) + number(&log["torn_bytes"])).into()),
                if log["ok"] == true { "ok" } else { "DAMAGED" }.to_owned(),
            ]
        })
        .collect();
    let headers = [
        ("WAL", Left),
        ("SEGMENTS", Right),
        ("FRAMES", Right),
        ("RECORDS", Right),
        ("PAYLOAD", Right),
        ("LOST", Right),
        ("UNREADABLE", Right),
        ("STATE", Left),
    ];
    table(&headers, &rows, out)?;
    for log in each(&v["logs"]).filter(|log| log["ok"] != true) {
        for range in each(&log["stretches"]) {
            let bytes = number(&range["to"]).saturating_sub(number(&range["from"]));
            let acknowledged = if range["was_synced"] == true {
                "the data was acknowledged"
            } else {
                "the data may have been acknowledged"
            };
            let (file, why) = (printable(&range["file"], TEXT_CHARS_MAX), printable(&range["why"], TEXT_CHARS_MAX));
            writeln!(
                out,
                "{file}: bytes {}..{} ({}): {why}; {acknowledged}",
                range["from"],
                range["to"],
                size(&bytes.into())
            )?;
        }
        let more = number(&log["stretches_found"]).saturating_sub(each(&log["stretches"]).count() as u64);
        if more > 0 {
            writeln!(
                out,
                "... and {} in the {} WAL",
                counted(more, "more unreadable range"),
                printable(&log["name"], 16)
            )?;
        }
    }
    Ok(())
}

/// Prints the output of `gateway wal forget`.
pub fn forgotten(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    for log in each(&v["logs"]) {
        writeln!(
            out,
            "removed {} from the {} WAL and dropped {} ({})",
            printable(&v["destination"], TEXT_CHARS_MAX),
            printable(&log["log"], 16),
            counted(number(&log["records"]), "record"),
            size(&log["bytes"])
        )?;
    }
    Ok(())
}

/// Prints the output of `gateway wal set-aside`.
pub fn set_aside(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    let name = printable(&v["destination"], TEXT_CHARS_MAX);
    for row in each(&v["set_aside"]) {
        let from = printable(&row["from"], TEXT_CHARS_MAX);
        let source = if from.is_empty() { String::new() } else { format!(" from {from}") };
        let (records, why) = (counted(number(&row["records"]), "record"), printable(&row["text"], TEXT_CHARS_MAX));
        writeln!(out, "{name}: {records}{source} will be quarantined at the next retry ({why})")?;
    }
    writeln!(out, "To send them again later, run: gateway wal quarantine replay {name}")
}

/// Prints the output of `gateway wal quarantine replay`.
pub fn replayed(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    if each(&v["destinations"]).next().is_none() {
        writeln!(out, "no quarantined record matches")?;
    }
    for row in each(&v["destinations"]) {
        let name = printable(&row["destination"], TEXT_CHARS_MAX);
        let [sent, records, refused, left] = ["sent", "records", "refused", "left"].map(|key| number(&row[key]));
        writeln!(out, "{name}: sent {} ({})", counted(sent, "item"), counted(records, "record"))?;
        if refused + left > 0 {
            let why = printable(&row["why"], usize::MAX);
            writeln!(out, "{name}: {refused} rejected again, {left} not tried; still in quarantine: {why}")?;
        }
    }
    Ok(())
}

/// Prints the output of `gateway wal replay`.
pub fn replayed_retained(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    let name = printable(&v["destination"], TEXT_CHARS_MAX);
    for row in each(&v["signals"]) {
        let signal = printable(&row["signal"], 16);
        let [sent, refused] = ["sent", "refused"].map(|key| counted(number(&row[key]), "record"));
        write!(
            out,
            "{name}: {sent} of {signal} sent, {refused} rejected; the WAL covers the last {}",
            age(since(&row["held_since_ms"]))
        )?;
        let why = printable(&row["why"], usize::MAX);
        match &row["stopped_at_ms"] {
            at if !at.is_null() => {
                writeln!(out, "\n{name}: stopped early; continue with --since {}s: {why}", since(at).ceil() as u64)?;
            }
            _ if row["why"].is_null() => writeln!(out)?,
            _ => writeln!(out, "\n{name}: {why}")?,
        }
    }
    Ok(())
}

/// Formats a count with a noun that has a regular plural.
pub(crate) fn counted(n: u64, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

/// Prints the output of `gateway wal quarantine list`.
pub fn quarantine(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    if number(&v["total"]) == 0 {
        return writeln!(out, "quarantine is empty");
    }
    let row = |item: &Value| {
        vec![
            number(&item["id"]).to_string(),
            timestamp(&item["at_ms"]),
            printable(&item["node"], TEXT_CHARS_MAX),
            printable(&item["destination"], TEXT_CHARS_MAX),
            printable(&item["reason"], TEXT_CHARS_MAX),
            number(&item["records"]).to_string(),
            size(&item["bytes"]),
            printable(&item["text"], TEXT_CHARS_MAX),
        ]
    };
    let rows: Vec<Vec<String>> = each(&v["items"]).map(row).collect();
    let headers = [
        ("ID", Right),
        ("TIME", Left),
        ("NODE", Left),
        ("DESTINATION", Left),
        ("REASON", Left),
        ("RECORDS", Right),
        ("SIZE", Right),
        ("TEXT", Left),
    ];
    table(&headers, &rows, out)?;
    let older = number(&v["total"]).saturating_sub(rows.len() as u64);
    let rest = if older > 0 { format!("; {} not shown", counted(older, "older item")) } else { String::new() };
    let (items, records) = (counted(number(&v["total"]), "item"), counted(number(&v["records"]), "record"));
    writeln!(out, "\n{items}, {records}, {}{rest}", size(&v["bytes"]))
}

/// Prints the output of `gateway wal quarantine show`.
pub fn quarantine_item(v: &Value, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "id           {}", v["id"])?;
    writeln!(out, "time         {} ({} ago)", timestamp(&v["at_ms"]), age(since(&v["at_ms"])))?;
    for key in ["node", "destination", "signal", "reason", "text", "labels", "format"] {
        if v[key].as_str().is_some_and(|text| !text.is_empty()) {
            writeln!(out, "{key:<12} {}", printable(&v[key], usize::MAX))?;
        }
    }
    writeln!(out, "frame        {}", v["seq"])?;
    writeln!(out, "records      {}", v["records"])?;
    writeln!(out, "size         {}\n", size(&v["bytes"]))?;
    writeln!(out, "{:#}", v["payload"])
}

fn since(ms: &Value) -> f64 {
    (now_ns() / 1_000_000).saturating_sub(number(ms)) as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_use_readable_units() {
        let sizes = [0u64, 1023, 1024, 1_600_000, 8 << 30, u64::MAX].map(|n| size(&n.into()));
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "8.0 GiB", "16777216.0 TiB"]);
        assert_eq!([59.9, 61.0, 7321.0, 90061.0].map(age), ["59 s", "1 min 1 s", "2 h 2 min", "1 d 1 h"]);
        assert_eq!(timestamp(&1_700_000_000_000u64.into()), "2023-11-14T22:13:20Z");
    }

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
        assert_eq!(printable(&"a\u{1b}[2Jb\nc\u{9b}d\u{202e}e".into(), 80), "a [2Jb c d e");
        assert_eq!(printable(&"abcdef".into(), 3), "abc…");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_entry() {
        let mut out = Vec::new();
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["bcd".to_owned(), "1000".to_owned()]];
        table(&[("X", Left), ("N", Right)], &rows, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "X       N\na       1\nbcd  1000\n");
    }
}
