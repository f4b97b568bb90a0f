//! Formats tables, sizes and ages for a terminal.
//!
//! Control characters and bidirectional overrides in untrusted text are removed.
//! Wide characters are counted as one column, so they misalign a table.

use crate::cli::Format;
use crate::commands::client::WithJson;
use model::visible::is_hidden;
use std::io::{self, Write};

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

/// Prints a response as the JSON that was received, or as text.
pub(crate) fn print<T>(
    response: &WithJson<T>,
    format: Format,
    text: impl Fn(&T, &mut dyn Write) -> io::Result<()>,
    out: &mut dyn Write,
) -> io::Result<()> {
    match format {
        Format::Json => writeln!(out, "{:#}", response.json),
        Format::Text => text(&response.body, out),
    }
}

/// Formats a number of bytes, such as `1.5 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = None;
    for next in units {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = Some(next);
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

/// Returns untrusted text as one line of at most `max` characters, plus an ellipsis if it is truncated.
pub(crate) fn printable(text: &str, max: usize) -> String {
    let mut line: String = text.chars().map(|c| if is_hidden(c) { ' ' } else { c }).take(max).collect();
    if text.chars().nth(max).is_some() {
        line.push('…');
    }
    line
}

/// Returns a line as lines of at most `width` characters, which break at spaces where that is possible. The first one
/// begins with `indent`, and the others are indented further.
pub(crate) fn wrapped(indent: &str, line: &str, width: usize) -> String {
    let mut text = String::new();
    let mut rest = line;
    let mut prefix = indent.to_owned();
    loop {
        let room = width.saturating_sub(prefix.len()).max(1);
        let Some((limit, next)) = rest.char_indices().nth(room) else { return format!("{text}{prefix}{rest}\n") };
        let end =
            if next == ' ' { limit } else { rest[..limit].rfind(' ').filter(|at| *at > limit / 2).unwrap_or(limit) };
        text += &format!("{prefix}{}\n", &rest[..end]);
        rest = rest[end..].trim_start();
        prefix = format!("{indent}  ");
    }
}

/// Formats a count with a noun that has a regular plural.
pub(crate) fn counted(n: u64, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_use_readable_units() {
        let sizes = [0u64, 1023, 1024, 1_600_000, 8 << 30, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "8.0 GiB", "16777216.0 TiB"]);
        assert_eq!([59.9, 61.0, 7321.0, 90061.0].map(age), ["59 s", "1 min 1 s", "2 h 2 min", "1 d 1 h"]);
    }

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
        assert_eq!(printable("a\u{1b}[2Jb\nc\u{9b}d\u{202e}e", 80), "a [2Jb c d e");
        assert_eq!(printable("abcdef", 3), "abc…");
    }

    #[test]
    fn a_wrapped_line_loses_nothing() {
        assert_eq!(wrapped("", "one two thréé abcdefghijkl", 9), "one two\n  thréé\n  abcdefg\n  hijkl\n");
        assert_eq!(wrapped("  ", "one two", usize::MAX), "  one two\n");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_entry() {
        let mut out = Vec::new();
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["bcd".to_owned(), "1000".to_owned()]];
        table(&[("X", Left), ("N", Right)], &rows, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "X       N\na       1\nbcd  1000\n");
    }
}
