//! What is written in place of a match: text with `$1`, `${name}` and `$$`, filled in as Go does.
//!
//! References are resolved when the rule is compiled. As in Go, a name is greedy (`$1a` is the group `1a`) and an unknown group is
//! empty.

use super::pattern::{Groups, Pattern};

/// Longest value that a rule writes; a template may repeat its groups without limit, and the next rule may do so again. Unit: bytes.
const VALUE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// The first of these groups that took part in the match.
    Group(Vec<usize>),
}

impl Template {
    pub(super) fn new(template: &str, pattern: &Pattern) -> Template {
        let mut pieces = Vec::new();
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
                    pieces.push(Piece::Text(std::mem::take(&mut text)));
                }
                pieces.push(Piece::Group(groups));
            } else {
                text.push('$');
            }
        }
        text.push_str(rest);
        if !text.is_empty() {
            pieces.push(Piece::Text(text));
        }
        Template(pieces)
    }

    /// The text, if it has no references.
    pub(super) fn fixed(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Piece::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// True if it refers to a group other than the whole match.
    pub(super) fn wants_groups(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Group(groups) if *groups != [0]))
    }

    /// Appends the text. False: it would be too long, and `out` is of no use.
    #[must_use]
    pub(super) fn fill(&self, groups: &Groups, out: &mut String) -> bool {
        for piece in &self.0 {
            let text = match piece {
                Piece::Text(text) => text,
                Piece::Group(several) => several.iter().find_map(|group| groups.get(*group)).unwrap_or_default(),
            };
            if out.len() + text.len() > VALUE_BYTES_MAX {
                return false;
            }
            out.push_str(text);
        }
        true
    }
}

/// The name after a `$`, in braces or as long as letters, digits and `_` continue, and what follows it.
fn name(text: &str) -> Option<(&str, &str)> {
    let (braced, text) = text.strip_prefix('{').map_or((false, text), |inside| (true, inside));
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let rest = if braced { rest.strip_prefix('}')? } else { rest };
    (!name.is_empty()).then_some((name, rest))
}

/// A group's number: digits without a leading zero.
fn number(name: &str) -> Option<usize> {
    let plain = name.bytes().all(|b| b.is_ascii_digit()) && (name == "0" || !name.starts_with('0'));
    plain.then(|| name.parse().unwrap_or(usize::MAX))
}
