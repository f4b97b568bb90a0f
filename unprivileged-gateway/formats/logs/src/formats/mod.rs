//! Recognises the format of a line of text, and reads the time and the level from the places that it has for them.
//!
//! The formats are the entries of [`table`]. Their [`pattern`]s are merged to a tree, so that what they have in common,
//! such as a leading time, is read once. If several match, the first of the table is used.

mod access;
mod pattern;
mod table;

pub(crate) use access::access_log;
pub(crate) use pattern::level_after_time;
pub use table::FORMATS;

use crate::time::Written;
use pattern::{Found, LevelNames, Token};
use std::borrow::Cow;
use std::sync::LazyLock;

/// Only this many bytes at the start of a record are examined.
pub(crate) const HEAD_BYTES: usize = 512;

/// One entry of [`FORMATS`].
#[derive(Debug, PartialEq, Eq)]
pub struct KnownFormat {
    pub name: &'static str,
    /// The programs that write it, for the manual.
    pub writers: &'static str,
    /// The patterns, each with a sample and the level of that. A sample's time is 10:00 UTC on 1 March 2026.
    pub patterns: &'static [(&'static str, &'static str, &'static str)],
    levels: LevelNames,
    /// Whether many programs write it, so that it is no better evidence than a guess.
    pub(crate) is_general: bool,
    /// An expression that gives the fields in place of the patterns. `auto` reads the fields of only these formats.
    pub expression: Option<&'static str>,
}

/// The position of a format in [`FORMATS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormatId(u8);

/// What the start of a line says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header<'a> {
    pub(crate) format: FormatId,
    pub(crate) time: Option<Written>,
    /// This is [`crate::level::NO_LEVEL`] for a kind of line that has none.
    pub(crate) level: Option<&'static str>,
    pub(crate) message: &'a [u8],
}

type Pattern = Vec<(Token, &'static str)>;

/// The patterns of each format. A test reads a sample with each, so none is missing.
static PATTERNS: LazyLock<Vec<Vec<Pattern>>> = LazyLock::new(|| {
    let compile = |format: &KnownFormat| {
        format.patterns.iter().filter_map(|(pattern, ..)| pattern::compile(pattern, format.levels)).collect()
    };
    FORMATS.iter().map(compile).collect()
});

static TREE: LazyLock<Vec<Node>> = LazyLock::new(|| {
    let mut roots = Vec::new();
    for format in FormatId::all() {
        for pattern in format.patterns() {
            insert(&mut roots, pattern, format);
        }
    }
    roots
});

/// A token that some patterns have after the same tokens. Siblings are in the order of `first`.
struct Node {
    token: Token,
    /// The ASCII characters with which the token can begin, one in each bit.
    begins: u128,
    /// The first format that has this node, and the one whose pattern ends here.
    first: FormatId,
    ends: Option<FormatId>,
    children: Vec<Node>,
}

fn insert(nodes: &mut Vec<Node>, pattern: &[(Token, &str)], format: FormatId) {
    let Some(((token, _), rest)) = pattern.split_first() else { return };
    let at = nodes.iter().position(|node| node.token == *token).unwrap_or_else(|| {
        let begins = (0..128).filter(|byte| token.can_begin(*byte)).map(|byte| 1 << byte).sum();
        nodes.push(Node { token: token.clone(), begins, first: format, ends: None, children: Vec::new() });
        nodes.len() - 1
    });
    if rest.is_empty() {
        nodes[at].ends.get_or_insert(format);
    }
    insert(&mut nodes[at].children, rest, format);
}

fn search<'a>(nodes: &[Node], text: &'a [u8], found: &Found, best: &mut Option<Header<'a>>) {
    let Some(byte) = text.first() else { return };
    let bit = 1_u128 << byte.min(&127);
    for node in nodes.iter().filter(|node| node.begins & bit != 0) {
        if best.is_some_and(|best| best.format <= node.first) {
            return;
        }
        let mut found = *found;
        let Some(message) = node.token.step(text, &mut found) else { continue };
        if let Some(format) = node.ends.filter(|format| best.is_none_or(|best| *format < best.format)) {
            *best = Some(Header { format, time: found.time, level: found.level, message });
        }
        search(&node.children, message, &found, best);
    }
}

/// Returns the start of a record's first line, without colours.
#[inline]
pub(crate) fn first_line(text: &[u8]) -> Cow<'_, [u8]> {
    let head = &text[..text.len().min(HEAD_BYTES)];
    match memchr::memchr2(b'\n', 0x1b, head) {
        None => Cow::Borrowed(head),
        Some(_) => crate::ansi::strip(&head[..memchr::memchr(b'\n', head).unwrap_or(head.len())]),
    }
}

/// Returns the header of a line in the first format that it has.
#[inline]
pub(crate) fn recognise(line: &[u8]) -> Option<Header<'_>> {
    let mut best = None;
    // No other first token fits a date that begins with its year, and trying the layouts would take most of the time.
    let roots = match line {
        [b'1' | b'2', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-' | b'/', ..] => {
            TREE.iter().find(|node| node.token == Token::Time(None)).map_or(&[][..], std::slice::from_ref)
        }
        _ => &TREE,
    };
    search(roots, line, &Found::default(), &mut best);
    best
}

impl FormatId {
    pub fn all() -> impl Iterator<Item = FormatId> {
        (0..FORMATS.len() as u8).map(FormatId)
    }

    pub fn entry(self) -> &'static KnownFormat {
        &FORMATS[usize::from(self.0)]
    }

    fn patterns(self) -> &'static [Pattern] {
        &PATTERNS[usize::from(self.0)]
    }

    /// Returns the names of the fields of the patterns, some of them repeatedly.
    pub fn fields(self) -> impl Iterator<Item = &'static str> {
        self.patterns().iter().flatten().map(|(_, name)| *name).filter(|name| !name.is_empty()).chain(["message"])
    }

    /// Returns the header of a line if it has this format.
    #[inline]
    pub(crate) fn read(self, line: &[u8]) -> Option<Header<'_>> {
        self.patterns().iter().find_map(|pattern| self.follow(pattern, line, |_, _| {}))
    }

    /// Like [`FormatId::read`], and visits the fields of the header and the message.
    pub(crate) fn visit<'a>(self, text: &'a [u8], mut visit: impl FnMut(&str, &'a [u8])) -> Option<Header<'a>> {
        let pattern = self.patterns().iter().find(|pattern| self.follow(pattern, text, |_, _| {}).is_some())?;
        let header = self.follow(pattern, text, &mut visit)?;
        let gap = header.message.iter().take_while(|byte| self.entry().is_general && b" \t]>):|".contains(byte));
        visit("message", &header.message[gap.count()..]);
        Some(header)
    }

    #[inline]
    fn follow<'a>(
        self,
        pattern: &Pattern,
        line: &'a [u8],
        mut visit: impl FnMut(&str, &'a [u8]),
    ) -> Option<Header<'a>> {
        let mut found = Found::default();
        let mut rest = line;
        for (token, name) in pattern {
            let after = token.step(rest, &mut found)?;
            if !name.is_empty() {
                visit(name, &rest[..rest.len() - after.len()]);
            }
            rest = after;
        }
        Some(Header { format: self, time: found.time, level: found.level, message: rest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cri::time_ns;
    use crate::time::{Reference, TimeZone};

    #[test]
    fn each_sample_has_its_own_format_and_no_earlier_one() {
        let ten = time_ns(b"2026-03-01T10:00:00Z").unwrap();
        let reference = Reference::of_receipt(time_ns(b"2026-03-01T12:00:00Z").unwrap());
        for format in FormatId::all() {
            let entry = format.entry();
            assert_eq!(format.patterns().len(), entry.patterns.len(), "a pattern of {} is invalid", entry.name);
            for ((text, sample, level), pattern) in entry.patterns.iter().zip(format.patterns()) {
                assert!(format.follow(pattern, sample.as_bytes(), |_, _| {}).is_some(), "{text} fails on {sample}");
                let header = recognise(sample.as_bytes()).unwrap_or_else(|| panic!("{sample} has no format"));
                assert_eq!(header.format.entry().name, entry.name, "{sample}");
                assert_eq!(crate::level::detect(sample.as_bytes()).unwrap_or_default(), *level, "{sample}");
                assert!(
                    level_after_time(sample.as_bytes()).is_none_or(|found| header.level == Some(found)),
                    "{sample}"
                );
                let at = header.time.and_then(|time| time.resolve(None, &TimeZone::UTC, reference));
                assert_eq!(at, text.contains("{time").then_some(ten), "{sample}");
            }
        }
    }
}
