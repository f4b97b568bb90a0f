//! Reads what the parsers of all source formats name: the groups of an expression, and levels.

use crate::names::is_identifier;

/// Returns the names of an expression's groups.
pub(crate) fn groups(regex: &str) -> Vec<String> {
    let names = regex.split("(?").skip(1).filter_map(|rest| {
        let (name, _) = rest.strip_prefix('P').unwrap_or(rest).strip_prefix('<')?.split_once('>')?;
        is_identifier(name).then(|| name.to_owned())
    });
    names.collect()
}

/// The levels of the gateway, and the spellings that it knows for each and that have exactly the same meaning.
const LEVELS: [(&str, &[&str]); 7] = [
    ("trace", &["trc"]),
    ("debug", &["dbg"]),
    ("info", &["inf", "information"]),
    ("warn", &["wrn", "warning"]),
    ("error", &["err"]),
    ("fatal", &[]),
    ("critical", &[]),
];

/// Returns the level that the gateway reads in a word.
pub(crate) fn level(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    LEVELS.iter().find(|(level, others)| *level == word || others.contains(&word.as_str())).map(|(level, _)| *level)
}
