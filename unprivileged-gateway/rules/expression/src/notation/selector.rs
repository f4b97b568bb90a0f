//! A condition as it is configured, and its reading in words.

use crate::ottl::{self, Context};
use crate::query::{self, Query};
use crate::tree::term::Purpose;
use crate::{Comparison, FieldTest, Level};
use model::pattern::Budget;
use model::signal::Signal;

/// A condition as it is configured. `key` is its place in the configuration, such as `where.any.0.level`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    All(Vec<Selector>),
    Any(Vec<Selector>),
    Not(Box<Selector>),
    Field {
        key: String,
        name: String,
        test: FieldTest,
    },
    Ottl {
        key: String,
        text: String,
    },
    /// A search, unless it is OTTL.
    Text {
        key: String,
        text: String,
    },
}

impl Default for Selector {
    fn default() -> Selector {
        Selector::All(Vec::new())
    }
}

impl Selector {
    /// Returns the selector of a map whose values are all regular expressions.
    pub fn of_map(key: &str, pairs: &[(&str, &str)]) -> Selector {
        let field = |(name, expression): &(&str, &str)| Selector::Field {
            key: format!("{key}.{name}"),
            name: (*name).to_owned(),
            test: (*expression).into(),
        };
        Selector::All(pairs.iter().map(field).collect())
    }

    /// Returns its conditions on fields and those that are strings.
    pub fn leaves(&self) -> Vec<&Selector> {
        match self {
            Selector::All(selectors) | Selector::Any(selectors) => {
                selectors.iter().flat_map(Selector::leaves).collect()
            }
            Selector::Not(selector) => selector.leaves(),
            Selector::Field { .. } | Selector::Ottl { .. } | Selector::Text { .. } => vec![self],
        }
    }

    /// Returns the key and the name of each field.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.leaves().into_iter().filter_map(|leaf| match leaf {
            Selector::Field { key, name, .. } => Some((key.as_str(), name.as_str())),
            _ => None,
        })
    }

    /// Returns in words which records of a signal it selects. `context` is that of the paths of OTTL.
    pub fn describe(&self, signal: Signal, context: Option<Level>) -> String {
        self.words(signal, context, false)
    }

    /// An operand gets brackets if it has several parts.
    fn words(&self, signal: Signal, context: Option<Level>, is_operand: bool) -> String {
        let joined = |parts: &[Selector], conjunction: &str| {
            parts.iter().map(|part| part.words(signal, context, true)).collect::<Vec<_>>().join(conjunction)
        };

        let (words, is_compound) = match self {
            Selector::All(parts) | Selector::Any(parts) if parts.len() == 1 => {
                return parts[0].words(signal, context, is_operand);
            }
            Selector::All(parts) => (joined(parts, " and "), true),
            Selector::Any(parts) => (joined(parts, " or "), true),
            Selector::Not(inner) => (format!("not ({})", inner.words(signal, context, false)), false),
            Selector::Field { name, test, .. } => (describe_field(name, test), false),
            Selector::Text { text, .. } if !is_ottl(text, signal, context) => {
                let read = |text: &str| Query::compile(text, signal, Purpose::Rule).description;
                match query::mistake::find_for(text, signal, Purpose::Rule).and_then(|mistake| mistake.respelled) {
                    Some(meant) => {
                        (format!("as it is written, {}; as it is meant, {}", read(text), read(&meant)), true)
                    }
                    None => (read(text), true),
                }
            }
            Selector::Ottl { text, .. } | Selector::Text { text, .. } => (format!("the OTTL `{text}` holds"), false),
        };
        if is_operand && is_compound { format!("({words})") } else { words }
    }
}

fn describe_field(name: &str, test: &FieldTest) -> String {
    let matches = |expression: &String| match name {
        "line" => format!("the line contains a match of /{expression}/"),
        _ if expression.is_empty() => format!("{name} is absent or empty"),
        _ if expression.chars().all(|c| c.is_alphanumeric() || " _-/".contains(c)) => {
            format!("{name} is \"{expression}\"")
        }
        _ => format!("all of {name} matches /{expression}/"),
    };
    let compares = |(comparison, bound): &(Comparison, String)| match comparison {
        Comparison::Greater => format!("{name} is above {bound}"),
        Comparison::AtLeast => format!("{name} is at least {bound}"),
        Comparison::Less => format!("{name} is below {bound}"),
        Comparison::AtMost => format!("{name} is at most {bound}"),
        Comparison::Equal => format!("{name} equals {bound}"),
    };

    let excluded = test.not.iter().map(|expression| format!("not ({})", matches(expression)));
    let parts = test.matches.iter().map(matches).chain(excluded).chain(test.bounds.iter().map(compares));
    parts.collect::<Vec<_>>().join(" and ")
}

/// A text such as `severity_number<9` is valid in both notations. It is OTTL if it has only paths of OTTL for some
/// signal, so that the choice is the same for all signals. `context` applies only to the signal `own`.
pub(super) fn is_ottl(text: &str, own: Signal, context: Option<Level>) -> bool {
    let has_only_paths = |signal: Signal| {
        let level = if signal == own { context } else { None };
        let context = &mut Context { signal, level, budget: &mut Budget::default(), warnings: Vec::new() };
        ottl::condition(text, context).is_ok_and(|condition| condition.reads().names.is_empty())
    };
    text.trim().is_empty() || query::has_signs_of_ottl(text) || Signal::ALL.into_iter().any(has_only_paths)
}
