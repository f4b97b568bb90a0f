//! Formats tables, sizes and ages for a terminal.
//!
//! Control characters and bidirectional overrides in untrusted text are removed.

use crate::cli::Format;
use crate::commands::client::WithJson;
use comfy_table::{Table, presets};
use model::visible::is_hidden;
use std::io::{self, Write};

pub(crate) use comfy_table::CellAlignment as Alignment;

pub(crate) fn table(headers: &[(&str, Alignment)], rows: &[Vec<String>], out: &mut dyn Write) -> io::Result<()> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headers.iter().map(|(header, _)| header)).add_rows(rows);
    for (column, (_, alignment)) in table.column_iter_mut().zip(headers) {
        column.set_padding((0, 2)).set_cell_alignment(*alignment);
    }
    writeln!(out, "{}", table.trim_fmt())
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
    bytesize::ByteSize(bytes).to_string()
}

/// Formats a duration with at most two units, such as `3 h 12 min`.
pub(crate) fn age(seconds: f64) -> String {
    model::quantity::print_age(seconds, 2)
}

/// Returns untrusted text as one line of at most `max` characters, plus an ellipsis if it is truncated.
pub(crate) fn printable(text: &str, max: usize) -> String {
    let mut line: String = text.chars().map(|c| if is_hidden(c) { ' ' } else { c }).take(max).collect();
    if text.chars().nth(max).is_some() {
        line.push('…');
    }
    line
}

/// Returns a line as lines of at most `width` columns, which break at spaces where that is possible. The first one
/// begins with `indent`, and the others are indented further.
pub(crate) fn wrapped(indent: &str, line: &str, width: usize) -> String {
    let further = format!("{indent}  ");
    let options = textwrap::Options::new(width).initial_indent(indent).subsequent_indent(&further);
    // A name with a hyphen stays on one line, so that it can be copied.
    textwrap::fill(line, options.word_splitter(textwrap::WordSplitter::NoHyphenation)) + "\n"
}

/// Formats a count with a noun that has a regular plural.
pub(crate) fn counted(n: u64, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Alignment::{Left, Right};

    #[test]
    fn sizes_and_ages_use_readable_units() {
        let sizes = [0u64, 1023, 1024, 1_600_000, 8 << 30, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "8.0 GiB", "16.0 EiB"]);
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
        let rows = [vec!["日".to_owned(), "1".to_owned()], vec!["bcd".to_owned(), "1000".to_owned()]];
        table(&[("X", Left), ("N", Right)], &rows, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "X       N\n日      1\nbcd  1000\n");
    }
}
