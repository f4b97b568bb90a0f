//! The input files, and positions in them.
//!
//! A [`Position`] is stored with every value and printed as `file:line`. Strings in a shown line are masked, since any
//! may be a password.

use crate::value::looks_secret;
use std::fmt;

#[derive(Clone, Debug)]
pub struct Input {
    /// The file name as the user gave it.
    pub name: String,
    pub text: String,
}

/// The index of a file, and a byte offset in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) file: usize,
    pub(crate) byte: usize,
}

/// All files of one conversion.
#[derive(Debug, Default)]
pub(crate) struct Files {
    all: Vec<(Input, Vec<usize>)>,
}

impl Files {
    pub(crate) fn new(inputs: Vec<Input>) -> Files {
        let starts = |text: &str| {
            std::iter::once(0)
                .chain(text.bytes().enumerate().filter(|(_, b)| *b == b'\n').map(|(at, _)| at + 1))
                .collect()
        };
        Files { all: inputs.into_iter().map(|input| (starts(&input.text), input)).map(|(s, i)| (i, s)).collect() }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Input> {
        self.all.iter().map(|(input, _)| input)
    }

    /// Returns the file name, the line and column counted from 1, and the text of the line.
    fn line(&self, at: Position) -> Option<(&str, usize, usize, &str)> {
        let (input, starts) = self.all.get(at.file)?;
        let line = starts.partition_point(|start| *start <= at.byte).max(1);
        let start = *starts.get(line - 1)?;
        let text = input.text.get(start..)?.lines().next().unwrap_or_default();
        let column = input.text.get(start..at.byte).map_or(1, |before| before.chars().count() + 1);
        Some((&input.name, line, column, text))
    }

    /// Formats a position such as `gateway.alloy:12`.
    pub(crate) fn place(&self, at: Position) -> String {
        self.line(at).map(|(name, line, ..)| format!("{name}:{line}")).unwrap_or_default()
    }

    /// Formats an error with its line, and a caret below its position.
    pub(crate) fn show(&self, error: &SyntaxError) -> String {
        let Some((name, line, column, text)) = self.line(error.at) else { return error.message.clone() };
        let (shown, mark) = redacted(text, column - 1);
        let (number, pad) = (line.to_string(), " ".repeat(line.to_string().len()));
        let help = &error.help;
        let text = format!(
            "error: {}\n  --> {name}:{line}:{column}\n{number} | {shown}\n{pad} | {}^\n{pad} = help: {help}\n",
            error.message,
            " ".repeat(mark),
        );
        // A file may contain control characters, which must not reach the terminal.
        text.chars().map(|c| if c.is_control() && c != '\n' { '\u{fffd}' } else { c }).collect()
    }
}

/// The maximum width of an excerpt.
const EXCERPT_CHARS_MAX: usize = 120;

/// Returns the line with its quoted strings masked, and the new position of `column`.
fn redacted(line: &str, column: usize) -> (String, usize) {
    let (mut shown, mut mark, mut quote, mut hidden) = (String::new(), 0, None, false);
    let mut count = 0;
    for (at, c) in line.chars().enumerate() {
        if at <= column {
            mark = count;
        }
        let was_open = quote.is_some();
        match quote {
            None if matches!(c, '"' | '`' | '\'') => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ => {}
        }
        let inside = was_open && quote.is_some();
        if inside && hidden {
            continue;
        }
        if count >= EXCERPT_CHARS_MAX {
            break;
        }
        hidden = inside;
        shown.push(if inside {
            '\u{2026}'
        } else if c == '\t' {
            ' '
        } else {
            c
        });
        count += 1;
        // An unquoted secret is masked too.
        if !inside && matches!(c, '=' | ':') && looks_secret(&line[..line.len().min(byte_of(line, at))]) {
            shown.push_str(" (secret)");
            break;
        }
    }
    (shown, mark.min(count))
}

fn byte_of(line: &str, at: usize) -> usize {
    line.char_indices().nth(at).map_or(line.len(), |(byte, _)| byte)
}

/// A syntax error. Nothing after its position was parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    pub(crate) at: Position,
    pub(crate) message: String,
    pub(crate) help: String,
}

impl SyntaxError {
    pub(crate) fn new(at: Position, message: impl Into<String>, help: impl Into<String>) -> SyntaxError {
        SyntaxError { at, message: message.into(), help: help.into() }
    }
}

/// The syntax errors of the input, formatted with their lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(pub(crate) String);

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unreadable {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shown_line_keeps_its_caret_and_masks_its_strings() {
        assert_eq!(redacted(r#"  a = "hunter2" ]"#, 16), ("  a = \"\u{2026}\" ]".to_owned(), 10));
        assert_eq!(redacted(r#"a = "open"#, 4), ("a = \"\u{2026}".to_owned(), 4));
        assert_eq!(redacted("password = hunter2", 11).0, "password = (secret)");
        let files = Files::new(vec![Input { name: "a.alloy".into(), text: "x = 1\ny = ]\n".into() }]);
        let shown = files.show(&SyntaxError::new(Position { file: 0, byte: 10 }, "a value is missing", "write one"));
        assert_eq!(shown, "error: a value is missing\n  --> a.alloy:2:5\n2 | y = ]\n  |     ^\n  = help: write one\n");
    }
}
