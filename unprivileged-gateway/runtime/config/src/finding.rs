//! Errors and warnings of a configuration, with line, caret and fix.
//!
//! Secrets on a shown line are replaced by `(secret)` before anything is printed, and the caret moves with them.
//! In a text that does not parse, anything may be a secret, so only the position is shown.

use crate::mask::{comment_and_anchor_cuts, mask, safe_key};
use crate::source::{Place, Source, Sources};
use model::visible::is_hidden;
use serde::Serialize;
use std::fmt::Write;

/// The maximum width of an excerpt, in characters. A longer line is truncated around the caret.
const EXCERPT_WIDTH_MAX: usize = 100;
/// A longer line gets no excerpt, because all of it would be masked again for each finding.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of errors, and of warnings, that are reported.
const FINDINGS_MAX: usize = 200;

/// An error prevents the configuration from being used, and a warning does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Warning,
}

/// One error or warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    /// The configuration path, such as `send.loki.logs.url`. It is empty if the finding concerns a whole file.
    pub path: String,
    /// The source position. A finding about a default or about the whole configuration has none.
    pub place: Option<Place>,
    /// The sentence after `error: `.
    pub message: String,
    /// The suggestion that is shown next to the caret, such as `did you mean ...`.
    pub hint: Option<String>,
    /// The text after `help: `, which explains the fix.
    pub help: Option<String>,
}

impl Finding {
    pub fn error(path: impl Into<String>, place: Option<Place>, message: impl Into<String>) -> Finding {
        let path = path.into();
        let message = message.into();
        Finding { severity: Severity::Error, path, place, message, hint: None, help: None }
    }

    pub fn warning(path: impl Into<String>, place: Option<Place>, message: impl Into<String>) -> Finding {
        Finding { severity: Severity::Warning, ..Finding::error(path, place, message) }
    }

    pub fn help(mut self, help: impl Into<String>) -> Finding {
        self.help = Some(help.into());
        self
    }

    pub fn hint(mut self, hint: Option<String>) -> Finding {
        self.hint = hint;
        self
    }
}

/// Collects findings, and keeps only one more of each severity than [`Findings`] reports.
#[derive(Default)]
pub(super) struct BoundedFindings {
    pub(super) all: Vec<Finding>,
    counts: [usize; 2],
}

impl BoundedFindings {
    pub(super) fn is_full(&self, severity: Severity) -> bool {
        self.counts[severity as usize] > FINDINGS_MAX
    }

    pub(super) fn push(&mut self, finding: Finding) {
        if !self.is_full(finding.severity) {
            self.counts[finding.severity as usize] += 1;
            self.all.push(finding);
        }
    }
}

/// All findings of one load, with their source texts.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    all: Vec<Finding>,
    sources: Sources,
}

impl Findings {
    /// Sorts the findings by source, line and column. Those without a position come last.
    pub fn new(mut all: Vec<Finding>, sources: Sources) -> Findings {
        for finding in &mut all {
            finding.path = safe_key(&finding.path);
        }
        all.sort_by_cached_key(|finding| {
            (finding.place.is_none(), finding.place, finding.severity, finding.path.clone())
        });
        all.dedup();
        let mut counts = [0; 2];
        all.retain(|finding| {
            counts[finding.severity as usize] += 1;
            counts[finding.severity as usize] <= FINDINGS_MAX
        });
        if counts.iter().any(|count| *count > FINDINGS_MAX) {
            let message = format!("only {FINDINGS_MAX} errors and {FINDINGS_MAX} warnings are shown");
            all.push(Finding::warning("", None, message).help("correct these and check again"));
        }
        Findings { all, sources }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.all.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn errors(&self) -> usize {
        self.all.iter().filter(|finding| finding.severity == Severity::Error).count()
    }

    pub fn warnings(&self) -> usize {
        self.all.len() - self.errors()
    }

    /// Returns a summary such as `2 errors, 1 warning`.
    pub fn count(&self) -> String {
        let plural = |count: usize, word: &str| format!("{count} {word}{}", if count == 1 { "" } else { "s" });
        match (self.errors(), self.warnings()) {
            (errors, 0) => plural(errors, "error"),
            (0, warnings) => plural(warnings, "warning"),
            (errors, warnings) => format!("{}, {}", plural(errors, "error"), plural(warnings, "warning")),
        }
    }

    /// Renders one block per finding for a terminal. The text ends with a newline unless it is empty.
    pub fn render(&self) -> String {
        let mut out = String::new();
        for finding in &self.all {
            self.render_one(finding, &mut out);
        }
        // A name or value may contain control characters, which must not reach the terminal.
        out.chars().map(|c| if is_hidden(c) && c != '\n' { '\u{fffd}' } else { c }).collect()
    }

    /// Returns a line with the position of each error, and nothing that is written there.
    pub fn places(&self) -> String {
        let mut out = String::new();
        for finding in self.all.iter().filter(|finding| finding.severity == Severity::Error) {
            let _ = match finding.place.and_then(|place| Some((place, self.sources.get(place.source)?))) {
                Some((place, source)) => writeln!(out, "error at {}:{}:{}", source.name, place.line, place.column + 1),
                None => writeln!(out, "error without a position"),
            };
        }
        out + "`gateway check` prints the messages, which may quote a secret.\n"
    }

    fn render_one(&self, finding: &Finding, out: &mut String) {
        let word = if finding.severity == Severity::Error { "error" } else { "warning" };
        let _ = writeln!(out, "{word}: {}", finding.message);
        let mut pad = 3;
        if let Some((place, source)) = finding.place.and_then(|place| Some((place, self.sources.get(place.source)?))) {
            let _ = writeln!(out, "  --> {}:{}:{}", source.name, place.line, place.column + 1);
            if let Some((line, from, width)) = self.excerpt(place, source) {
                let number = place.line.to_string();
                pad = number.len() + 1;
                let _ = writeln!(out, "{number} | {line}");
                let hint = finding.hint.as_deref().map(|hint| format!(" {hint}")).unwrap_or_default();
                let _ = writeln!(out, "{:pad$}| {:from$}{}{hint}", "", "", "^".repeat(width));
            }
        } else if let Some(hint) = &finding.hint {
            let _ = writeln!(out, "   = note: {hint}");
        }
        if let Some(help) = &finding.help {
            let _ = writeln!(out, "{:pad$}= help: {help}", "");
        }
    }

    /// Returns the masked line, the column of the first caret, and the number of carets.
    fn excerpt(&self, place: Place, source: &Source) -> Option<(String, usize, usize)> {
        if !self.sources.is_parsed(place.source) {
            return None;
        }

        // In YAML, a carriage return also ends a line.
        let mut lines = source.text.lines().flat_map(|line| line.split('\r'));
        let raw = lines.nth(place.line.checked_sub(1)?).filter(|line| line.len() <= LINE_BYTES_MAX)?;
        let chars: Vec<char> = raw.chars().map(|c| if c == '\t' { ' ' } else { c }).collect();
        let end = if place.end_line > place.line { chars.len() } else { place.end_column.min(chars.len()) };
        let mut cuts: Vec<(usize, usize)> = self.hidden_on(place.source, place.line, chars.len());
        cuts.extend(comment_and_anchor_cuts(&chars));
        cuts.sort_unstable();
        let (line, start) = mask(&chars, &cuts, place.column);
        let (_, end) = mask(&chars, &cuts, end);
        Some(window(line, start, end.max(start + 1)))
    }

    fn hidden_on(&self, source: usize, line: usize, length: usize) -> Vec<(usize, usize)> {
        let on_line = |place: &&Place| place.source == source && place.line <= line && line <= place.end_line;
        let range = |place: &Place| {
            let from = if place.line == line { place.column } else { 0 };
            let to = if place.end_line == line { place.end_column } else { length };
            (from.min(length), to.min(length))
        };
        self.sources.hidden().iter().filter(on_line).map(range).filter(|(from, to)| from < to).collect()
    }

    /// Returns the findings for `--format json`. They include positions, but no excerpts and no secrets.
    pub fn json(&self) -> serde_json::Value {
        let one = |finding: &Finding| {
            let source = finding.place.and_then(|place| self.sources.get(place.source));
            serde_json::json!({
                "severity": finding.severity, "path": finding.path, "message": finding.message,
                "hint": finding.hint, "help": finding.help, "file": source.map(|source| source.name.clone()),
                "line": finding.place.map(|place| place.line), "column": finding.place.map(|place| place.column + 1),
                "end_line": finding.place.map(|place| place.end_line),
                "end_column": finding.place.map(|place| place.end_column + 1),
            })
        };
        serde_json::json!({
            "errors": self.errors(), "warnings": self.warnings(),
            "findings": self.all.iter().map(one).collect::<Vec<_>>(),
        })
    }
}

impl std::fmt::Display for Findings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.render())?;
        write!(f, "{}; configuration not loaded", self.count())
    }
}

impl std::error::Error for Findings {}

/// Truncates a long line around the caret. Returns the line, the column of the first caret, and the number of carets.
fn window(line: String, start: usize, end: usize) -> (String, usize, usize) {
    let length = line.chars().count();
    if length <= EXCERPT_WIDTH_MAX {
        return (line, start, (end - start).min(length.saturating_sub(start).max(1)));
    }
    let first = start.saturating_sub(EXCERPT_WIDTH_MAX / 3).min(length - EXCERPT_WIDTH_MAX);
    let cut: String = line.chars().skip(first).take(EXCERPT_WIDTH_MAX).collect();
    let lead = if first > 0 { "..." } else { "" };
    let tail = if first + EXCERPT_WIDTH_MAX < length { "..." } else { "" };
    let space = EXCERPT_WIDTH_MAX - (start - first).min(EXCERPT_WIDTH_MAX - 1);
    (format!("{lead}{cut}{tail}"), start - first + lead.len(), (end - start).min(space))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Layer;

    fn shown(text: &str, hide: &[(usize, usize)], mark: (usize, usize)) -> String {
        let mut sources = Sources::default();
        let source = sources.add(Source::new(Layer::File, "gateway.yaml", text));
        sources.mark_parsed(source);
        let place = |(from, to)| Place { source, line: 1, column: from, end_line: 1, end_column: to };
        for cut in hide {
            sources.hide(place(*cut));
        }
        Findings::new(vec![Finding::error("", Some(place(mark)), "no")], sources).render()
    }

    #[test]
    fn a_masked_line_keeps_its_caret_under_the_word() {
        assert_eq!(
            shown("a: hunter2, bcd: 1", &[(3, 10)], (12, 15)),
            "error: no\n  --> gateway.yaml:1:13\n1 | a: (secret), bcd: 1\n  |              ^^^\n"
        );
        assert_eq!(
            shown("a: hunter2", &[(3, 10)], (3, 10)),
            "error: no\n  --> gateway.yaml:1:4\n1 | a: (secret)\n  |    ^^^^^^^^\n"
        );
    }

    #[test]
    fn a_long_line_is_cut_around_the_mark() {
        let line = format!("{} wrong {}", "x".repeat(300), "y".repeat(300));
        let text = shown(&line, &[], (301, 306));
        let lines: Vec<&str> = text.lines().collect();
        let caret = lines[3].find('^').unwrap_or(0);
        assert_eq!(&lines[2][caret..caret + 5], "wrong");
        assert!(lines[2].len() < EXCERPT_WIDTH_MAX + 20);
    }
}
