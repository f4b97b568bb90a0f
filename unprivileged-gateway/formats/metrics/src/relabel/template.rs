//! Expands replacement templates with `$1`, `${name}` and `$$`, as Go does.
//!
//! References are resolved when the rule is compiled. As in Go, a name is greedy (`$1a` is the group `1a`) and an
//! unknown group is empty.

use model::pattern::{Groups, Pattern};

/// The maximum length of a value that a rule writes. Rules that repeat groups could otherwise grow it exponentially.
const VALUE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Vec<Segment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    Text(String),
    /// Expands to the first of these groups that participated in the match.
    Group(Vec<usize>),
}

impl Template {
    pub(super) fn new(template: &str, pattern: &Pattern) -> Template {
        let mut segments = Vec::new();
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            rest = after;
            if let Some(after) = rest.strip_prefix('$') {
                text.push('$');
                rest = after;
            } else if let Some((name, after)) = name(rest) {
                rest = after;
                let groups = number(name).map_or_else(|| pattern.groups_named(name), |group| vec![group]);
                if !text.is_empty() {
                    segments.push(Segment::Text(std::mem::take(&mut text)));
                }
                segments.push(Segment::Group(groups));
            } else {
                text.push('$');
            }
        }
        text.push_str(rest);
        if !text.is_empty() {
            segments.push(Segment::Text(text));
        }
        Template(segments)
    }

    /// Returns the text if the template has no references.
    pub(super) fn fixed(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Segment::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Whether the template refers to a group other than the whole match.
    pub(super) fn wants_groups(&self) -> bool {
        self.0.iter().any(|segment| matches!(segment, Segment::Group(groups) if *groups != [0]))
    }

    /// Appends the expanded template. Returns `false` if it would be too long; `out` is then unusable.
    #[must_use]
    pub(super) fn fill(&self, groups: &Groups, out: &mut String) -> bool {
        for segment in &self.0 {
            let text = match segment {
                Segment::Text(text) => text,
                Segment::Group(several) => several.iter().find_map(|group| groups.get(*group)).unwrap_or_default(),
            };
            if out.len() + text.len() > VALUE_BYTES_MAX {
                return false;
            }
            out.push_str(text);
        }
        true
    }
}

/// Parses the name after a `$`, with or without braces, and returns it with the remaining text.
fn name(text: &str) -> Option<(&str, &str)> {
    let (braced, text) = text.strip_prefix('{').map_or((false, text), |inside| (true, inside));
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let rest = if braced { rest.strip_prefix('}')? } else { rest };
    (!name.is_empty()).then_some((name, rest))
}

/// Parses a group number, which has only digits and no leading zero.
fn number(name: &str) -> Option<usize> {
    let plain = name.bytes().all(|b| b.is_ascii_digit()) && (name == "0" || !name.starts_with('0'));
    plain.then(|| name.parse().unwrap_or(usize::MAX))
}
