//! Writes a piece of configuration as YAML, as Nix or as JSON.
//!
//! Invariant: every string is quoted unless it is a plain word, so no text can add a key or refer to a variable.

use config::yaml_writer::{Block, Entry, Quoting, is_word, scalar};
use std::fmt::Write;

const NIX_KEYWORDS: [&str; 10] = ["if", "in", "or", "let", "rec", "then", "else", "with", "assert", "inherit"];

#[derive(Clone, Debug)]
pub(super) enum Node {
    Text(String),
    Flag(bool),
    Number(u32),
    List(Vec<Node>),
    /// The entries keep their order.
    Map(Vec<(String, Node)>),
}

impl From<&str> for Node {
    fn from(text: &str) -> Node {
        Node::Text(text.to_owned())
    }
}

/// Nix cannot escape a control character. Only regular expressions get here, which escape those themselves.
fn nix_text(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace("${", "\\${"))
}

impl Node {
    pub(super) fn map<'a>(entries: impl IntoIterator<Item = (&'a str, Node)>) -> Node {
        Node::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    /// Returns maps that have only this node at the end of a path.
    pub(super) fn below(self, path: &[&str]) -> Node {
        path.iter().rfold(self, |node, key| Node::map([(*key, node)]))
    }

    /// Adds the entries of another map, at any depth.
    pub(super) fn merge(&mut self, other: Node) {
        let (Node::Map(entries), Node::Map(more)) = (self, other) else { return };
        for (key, value) in more {
            match entries.iter_mut().find(|(known, _)| *known == key) {
                Some((_, known)) => known.merge(value),
                None => entries.push((key, value)),
            }
        }
    }

    pub(super) fn json(&self) -> serde_json::Value {
        match self {
            Node::Text(text) => text.as_str().into(),
            Node::Flag(flag) => (*flag).into(),
            Node::Number(number) => (*number).into(),
            Node::List(items) => items.iter().map(Node::json).collect(),
            Node::Map(entries) => entries.iter().map(|(key, value)| (key.clone(), value.json())).collect(),
        }
    }

    pub(super) fn yaml(&self) -> String {
        let mut text = String::new();
        self.block().write(0, &mut text);
        text
    }

    fn block(&self) -> Block<'static> {
        match self {
            Node::Text(text) => Block::Inline(scalar(text, Quoting::Single)),
            Node::Flag(flag) => Block::Inline(flag.to_string()),
            Node::Number(number) => Block::Inline(number.to_string()),
            Node::List(items) => Block::compact_list(items.iter().map(Node::block).collect()),
            Node::Map(entries) => {
                let entry = |(key, value): &(String, Node)| Entry {
                    key: scalar(key, Quoting::Single),
                    notes: &[],
                    value: value.block(),
                };
                Block::Map(entries.iter().map(entry).collect())
            }
        }
    }

    pub(super) fn nix(&self, depth: usize) -> String {
        let indent = "  ".repeat(depth);
        match self {
            Node::Text(text) => nix_text(text),
            Node::Flag(flag) => flag.to_string(),
            Node::Number(number) => number.to_string(),
            Node::List(items) => format!("[ {} ]", items.iter().map(|it| it.nix(depth)).collect::<Vec<_>>().join(" ")),
            Node::Map(entries) => {
                let mut text = "{\n".to_owned();
                for (key, value) in entries {
                    let is_plain = is_word(key) && !key.contains(['.', '/']) && !NIX_KEYWORDS.contains(&&**key);
                    let key = if is_plain { key.clone() } else { nix_text(key) };
                    let _ = writeln!(text, "{indent}  {key} = {};", value.nix(depth + 1));
                }
                text + &indent + "}"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        let rule = Node::map([
            ("name", "no".into()),
            ("line", r#"it's "a" \d ${HOME} # x: y"#.into()),
            ("with", Node::List(vec!["a\n\u{1b}".into(), "10%".into()])),
        ]);
        let yaml = Node::List(vec![rule.clone()]).below(&["process"]).yaml();
        let expected = "process:\n  - name: 'no'\n    line: 'it''s \"a\" \\d ${HOME} # x: y'\n    \
            with: [ \"a\\n\\U0000001b\", '10%' ]\n";
        assert_eq!(yaml, expected);
        assert!(rule.nix(0).contains(r#"  line = "it's \"a\" \\d \${HOME} # x: y";"#), "{}", rule.nix(0));
        assert!(rule.nix(0).contains("\"with\" = ["));
    }
}
