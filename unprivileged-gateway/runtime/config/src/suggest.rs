//! Suggests the known word that a mistyped one probably means.
//!
//! It tries another spelling (`max-request`, `MaxRequest`), then a listed synonym (`endpoint` for `url`), then the
//! smallest edit distance.

/// Other programs' names for our keys. A pair applies only if its second word is a valid key at that position.
const OTHER_NAMES: [(&str, &str); 22] = [
    ("address", "listen"),
    ("addr", "listen"),
    ("bind", "listen"),
    ("port", "listen"),
    ("endpoint", "url"),
    ("url", "endpoint"),
    ("uri", "url"),
    ("dir", "path"),
    ("directory", "path"),
    ("folder", "path"),
    ("size", "max"),
    ("max_size", "max"),
    ("limit", "budget"),
    ("username", "user"),
    ("tenant_id", "tenant"),
    ("basic_auth", "basic"),
    ("labels", "external_labels"),
    ("insecure", "tls"),
    ("receivers", "receive"),
    ("exporters", "send"),
    ("token_file", "bearer_file"),
    ("server", "http"),
];

/// Only this many characters of a word are compared.
const WORD_CHARS_MAX: usize = 64;

/// Returns the known word that is closest to `wrong`, if any is close enough.
pub fn nearest<'a>(wrong: &str, known: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let folded = fold(wrong);
    if let Some(same) = known.clone().find(|word| fold(word) == folded) {
        return Some(same);
    }
    let other = OTHER_NAMES.iter().filter(|(theirs, _)| *theirs == folded).map(|(_, ours)| *ours);
    if let Some(word) = other.filter_map(|ours| known.clone().find(|word| *word == ours)).next() {
        return Some(word);
    }
    let start = |word: &str| word.chars().take(WORD_CHARS_MAX).collect::<String>();
    let folded = start(&folded);
    let allowed = (folded.chars().count() / 3).max(1);
    let near =
        known.map(|word| (strsim::osa_distance(&folded, &start(word)), word)).filter(|(edits, _)| *edits <= allowed);
    near.min().map(|(_, word)| word)
}

/// Normalises `maxRequest`, `max-request` and `MAX_REQUEST` to the same word.
fn fold(word: &str) -> String {
    let mut out = String::with_capacity(word.len());
    let mut before_lower = false;
    for c in word.chars() {
        if c.is_ascii_uppercase() && before_lower {
            out.push('_');
        }
        before_lower = c.is_ascii_lowercase();
        out.push(if c == '-' { '_' } else { c.to_ascii_lowercase() });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_word_is_suggested_and_distant_word_is_not() {
        let known = ["url", "tenant", "timeout", "external_labels", "max_request"];
        let near = |wrong| nearest(wrong, known.into_iter());
        assert_eq!(near("ulr"), Some("url"));
        assert_eq!(near("max-request"), Some("max_request"));
        assert_eq!(near("maxRequest"), Some("max_request"));
        assert_eq!(near("endpoint"), Some("url"));
        assert_eq!(near("tennant"), Some("tenant"));
        assert_eq!(near("colour"), None);
        assert_eq!(near(""), None);
        assert_eq!(near(&"x".repeat(10_000)), None);
    }
}
