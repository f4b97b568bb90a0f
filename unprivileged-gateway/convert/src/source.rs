//! The input files, and positions in them.
//!
//! A [`Position`] is stored with every value and printed as `file:line`. Strings in a shown line are masked, since any
//! may be a password. A text inside another file, and each use of a module, is a file of its own, so that positions
//! identify settings. It is printed with the name and the lines of the file that the user has.

use crate::names::looks_secret;
use std::fmt;
use std::path::Path;
use std::rc::Rc;

#[derive(Clone, Debug)]
pub struct Input {
    /// The file name as the user gave it.
    pub name: String,
    pub text: String,
}

/// Reads a file, or the `*.alloy` files of a directory. Returns `None` if the path does not exist.
pub type ReadFiles<'a> = &'a dyn Fn(&Path) -> Option<Result<Vec<Input>, String>>;

/// The index of a file, and a byte offset in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) file: usize,
    pub(crate) byte: usize,
}

/// All files of one conversion.
#[derive(Debug, Default)]
pub(crate) struct Files {
    all: Vec<Rc<File>>,
}

#[derive(Debug)]
struct File {
    name: String,
    text: String,
    /// The offset of each line.
    starts: Vec<usize>,
    /// The line of the user's file on which the text starts.
    first_line: usize,
    /// Whether its lines are lines of the user's file. Those of a quoted string are not.
    has_lines: bool,
}

impl Files {
    /// Adds a file, and returns its index.
    pub(crate) fn add(&mut self, Input { name, text }: Input) -> usize {
        // With carriage returns alone, a comment in the first line would hide the whole file.
        let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
        self.push(name, text, 1, true)
    }

    /// Adds the value of the setting at `at` as a file.
    pub(crate) fn embed(&mut self, at: Position, text: &str) -> usize {
        let (name, line, _, host) = self.line(at).unwrap_or_default();
        let header = host.split(" #").next().unwrap_or_default().trim_end();
        let is_block = header.trim_end_matches(|c: char| c.is_ascii_digit() || "+-".contains(c)).ends_with('|');
        let has_lines = self.all[at.file].has_lines && (is_block || host.contains('`'));
        self.push(name.to_owned(), text.to_owned(), line + usize::from(is_block && has_lines), has_lines)
    }

    /// Adds a text that the setting at `at` implies, such as the defaults of a chart.
    pub(crate) fn imply(&mut self, at: Position, text: &str) -> usize {
        let (name, line, ..) = self.line(at).unwrap_or_default();
        self.push(name.to_owned(), text.to_owned(), line, false)
    }

    /// Returns another index for the same file.
    pub(crate) fn alias(&mut self, file: usize) -> usize {
        self.all.push(self.all[file].clone());
        self.all.len() - 1
    }

    fn push(&mut self, name: String, text: String, first_line: usize, has_lines: bool) -> usize {
        let starts = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        self.all.push(Rc::new(File { name, text, starts, first_line, has_lines }));
        self.all.len() - 1
    }

    pub(crate) fn name(&self, file: usize) -> &str {
        &self.all[file].name
    }

    pub(crate) fn text(&self, file: usize) -> &str {
        &self.all[file].text
    }

    /// Returns the file name, the line and column counted from 1, and the text of the line.
    fn line(&self, at: Position) -> Option<(&str, usize, usize, &str)> {
        let file = self.all.get(at.file)?;
        let index = file.starts.partition_point(|start| *start <= at.byte).saturating_sub(1);
        let start = *file.starts.get(index)?;
        let text = file.text.get(start..)?.lines().next().unwrap_or_default();
        let column = file.text.get(start..at.byte).map_or(1, |before| before.chars().count() + 1);
        Some((&file.name, file.first_line + if file.has_lines { index } else { 0 }, column, text))
    }

    /// Formats a position such as `gateway.alloy:12`.
    pub(crate) fn place(&self, at: Position) -> String {
        self.line(at).map(|(name, line, ..)| format!("{name}:{line}")).unwrap_or_default()
    }

    /// Formats an error with its line, and a caret below its position.
    pub(crate) fn show(&self, error: &SyntaxError) -> String {
        let Some((name, line, column, text)) = self.line(error.at) else { return error.message.clone() };
        let (shown, mark) = redacted(text, column - 1);
        let number = line.to_string();
        let pad = " ".repeat(line.to_string().len());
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
    let mut shown = String::new();
    let mut mark = 0;
    let mut quote = None;
    let mut hidden = false;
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
        let mut files = Files::default();
        files.add(Input { name: "a.alloy".into(), text: "x = 1\ny = ]\n".into() });
        let shown = files.show(&SyntaxError::new(Position { file: 0, byte: 10 }, "a value is missing", "write one"));
        assert_eq!(shown, "error: a value is missing\n  --> a.alloy:2:5\n2 | y = ]\n  |     ^\n  = help: write one\n");
    }
}
