//! Writes YAML in block style, for the converter's output and for the snippets of the web UI.
//!
//! The caller turns its values into a [`Block`], and its texts into scalars with [`scalar`]. Invariant: a text that
//! YAML could misread gets quotes, so no text can add a key or refer to a variable.

use model::visible::is_hidden;

/// The words that some reader of YAML takes for something other than a string.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

pub enum Block<'a> {
    /// Valid YAML that is written unchanged, on the line of its key.
    Inline(String),
    /// A list whose items each start with `-`.
    List(Vec<Block<'a>>),
    Map(Vec<Entry<'a>>),
}

pub struct Entry<'a> {
    /// The key with its quotes, if it needs any.
    pub key: String,
    /// The comments above the key.
    pub notes: &'a [String],
    pub value: Block<'a>,
}

impl<'a> Block<'a> {
    /// Returns a list in `[ ]`, unless an item needs lines of its own.
    pub fn compact_list(items: Vec<Block<'a>>) -> Block<'a> {
        let inline: Option<Vec<&str>> = items.iter().map(Block::inline).collect();
        let joined = inline.map(|inline| format!("[ {} ]", inline.join(", ")));
        joined.map_or(Block::List(items), Block::Inline)
    }

    fn inline(&self) -> Option<&str> {
        match self {
            Block::Inline(text) => Some(text.as_str()),
            Block::Map(entries) if entries.is_empty() => Some("{}"),
            Block::List(_) | Block::Map(_) => None,
        }
    }

    /// Writes the value on lines of its own.
    pub fn write(&self, indent: usize, out: &mut String) {
        match self {
            Block::Inline(text) => out.push_str(&format!("{}{text}\n", " ".repeat(indent))),
            Block::Map(entries) => {
                for entry in entries {
                    entry.write(indent, out);
                }
            }
            Block::List(items) => {
                for item in items {
                    item.write_item(indent, out);
                }
            }
        }
    }

    fn write_item(&self, indent: usize, out: &mut String) {
        let pad = " ".repeat(indent);
        if let Block::Map(entries) = self
            && let Some((first, rest)) = entries.split_first()
        {
            // Comments on the first key are written above the item.
            first.write_notes(&pad, out);
            first.value.write_after(&format!("{pad}- {}:", first.key), indent + 4, out);
            for entry in rest {
                entry.write(indent + 2, out);
            }
        } else {
            self.write_after(&format!("{pad}-"), indent + 2, out);
        }
    }

    /// Writes `start`, which ends in `key:` or `-`, and then the value.
    fn write_after(&self, start: &str, indent: usize, out: &mut String) {
        if let Some(text) = self.inline() {
            out.push_str(&format!("{start} {text}\n"));
        } else {
            out.push_str(&format!("{start}\n"));
            self.write(indent, out);
        }
    }
}

impl Entry<'_> {
    pub fn write(&self, indent: usize, out: &mut String) {
        let pad = " ".repeat(indent);
        self.write_notes(&pad, out);
        self.value.write_after(&format!("{pad}{}:", self.key), indent + 2, out);
    }

    fn write_notes(&self, pad: &str, out: &mut String) {
        for note in self.notes {
            out.push_str(&format!("{pad}# {}\n", note.replace(char::is_control, " ")));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quoting {
    /// Uses double quotes, and none for quantities such as `30s`, or for most words with punctuation.
    Double,
    /// Uses single quotes, which keep regular expressions readable, for everything but a [word](is_word). The text is
    /// copied from a web page, so no-break spaces and bidirectional controls are escaped too.
    Single,
}

/// Returns a text as a scalar, with quotes and escapes if it needs them.
pub fn scalar(text: &str, quoting: Quoting) -> String {
    let needs_escape = |c: char| {
        c.is_control()
            || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
            || (quoting == Quoting::Single && (is_hidden(c) || c == '\u{a0}'))
    };
    match quoting {
        Quoting::Double if is_name_or_quantity(text) => return text.to_owned(),
        Quoting::Single if is_word(text) => return text.to_owned(),
        // Single quotes have no escapes.
        Quoting::Single if !text.contains(needs_escape) => return format!("'{}'", text.replace('\'', "''")),
        Quoting::Double | Quoting::Single => {}
    }

    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\t' if quoting == Quoting::Double => out.push_str("\\t"),
            c if needs_escape(c) => out.push_str(&format!("\\U{:08x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Whether it is an ASCII word that every reader of YAML takes for a string.
pub fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
        && !is_reserved(text)
}

/// Whether it has no character that is special in YAML.
pub fn is_plain(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphanumeric() || matches!(c, '/' | '.' | '_' | '$'))
        && text.chars().all(|c| c.is_alphanumeric() || "_./:-+@%=?&~()!;$".contains(c))
        && !text.ends_with(':')
        && !text.contains("${")
}

fn is_name_or_quantity(text: &str) -> bool {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_quantity = unit.len() < text.len()
        && !unit.is_empty()
        && unit.chars().all(char::is_alphabetic)
        && !unit.starts_with(['e', 'E', 'x', 'o', '_']);
    let is_name = text.starts_with(|c: char| c.is_alphabetic() || c == '/' || c == '_') && !is_reserved(text);
    is_plain(text)
        && (is_quantity || is_name)
        && !text.contains(['$', '?', '&', '%', '!', ';'])
        && !text.contains("://")
}

fn is_reserved(text: &str) -> bool {
    RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text))
}
