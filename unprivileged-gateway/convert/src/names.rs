//! Recognises identifiers and the names of secrets, and numbers a name that is taken.

/// Returns whether a name is valid for a label and for a group of an expression.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Words in the names of secret values.
const SECRET_WORDS: [&str; 10] =
    ["password", "passwd", "secret", "token", "credential", "bearer", "apikey", "api_key", "api-key", "authorization"];

/// Returns whether a name suggests a secret. Names that end in `file` hold a path, which may be copied.
pub(crate) fn looks_secret(name: &str) -> bool {
    let name = name.trim().to_ascii_lowercase();
    !name.ends_with("file") && SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Returns `stem`, or else `stem-2` and so on. `count` is the number of names that are taken.
pub(crate) fn free_name(stem: &str, count: usize, is_taken: impl Fn(&str) -> bool) -> String {
    let short: String = stem.chars().take(56).collect();
    // After a handful of tries, starting at the number of names finds a free number immediately.
    let numbers = (2..10).chain(count + 1..);
    let mut names = std::iter::once(stem.to_owned()).chain(numbers.map(|number| format!("{short}-{number}")));
    names.find(|name| !is_taken(name)).unwrap_or(short)
}
