//! Parses the references to fields and the conditions in the operators of `filelog`.
//!
//! A condition compares fields with strings or `nil`, and joins the comparisons with `and` and `or`. Parentheses,
//! functions and ranges of numbers are not supported.

use crate::features::process::ottl::{Token, tokens};
use crate::graph::{Test, Tests, exactly, within};

/// Returns a reference such as `attributes["a"].b` in the form `attributes.a.b`.
pub(super) fn reference(text: &str) -> Option<String> {
    // Outside of conditions, a key may contain any character but a dot or a bracket.
    let mut rest = text.trim().trim_start_matches('$');
    let mut keys = Vec::new();
    while !rest.is_empty() {
        let (key, after) = match rest.strip_prefix('[') {
            Some(inner) => inner.split_once(']').map(|(key, after)| (key.trim_matches(['"', '\'']), after))?,
            None => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        };
        keys.push(key);
        rest = after.strip_prefix('.').unwrap_or(after);
    }
    let is_valid = matches!(keys.first(), Some(&("body" | "attributes" | "resource"))) && !keys.contains(&"");
    is_valid.then(|| keys.join("."))
}

/// Parses alternative conditions, each with tests that must all match. Their fields are [references](reference()).
pub(super) fn conditions(text: &str) -> Option<Vec<Tests>> {
    let is = |token: &Token, word: &str, sign: &'static str| {
        *token == Token::Sign(sign) || matches!(token, Token::Word(found) if found == word)
    };
    let all = |part: &[Token]| part.split(|token| is(token, "and", "&&")).map(test).collect::<Option<Tests>>();
    tokens(text)?.split(|token| is(token, "or", "||")).map(all).collect()
}

fn test(tokens: &[Token]) -> Option<Test> {
    use Token::{Sign, Text, Word};
    let [left @ .., operator, value] = tokens else { return None };
    let (left, is_negated) = match left {
        [left @ .., Word(word)] if word == "not" => (left, true),
        _ => (left, *operator == Sign("!=")),
    };
    let piece = |token: &Token| match token {
        Word(word) => word.clone(),
        Text(key) => format!("'{key}'"),
        Sign(sign) => (*sign).to_owned(),
    };
    let is_path = left.iter().all(|token| !matches!(token, Sign(sign) if !["[", "]"].contains(sign)));
    let field = reference(&left.iter().map(piece).collect::<String>()).filter(|_| is_path)?;
    let unanchored = match (piece(operator).as_str(), value) {
        ("==" | "!=", Word(word)) if word == "nil" => "^$".to_owned(),
        ("==" | "!=", Word(word)) if word.parse::<i64>().is_ok() || word.parse::<bool>().is_ok() => format!("^{word}$"),
        ("==" | "!=", Text(text)) => format!("^{}$", exactly(text)),
        ("matches", Text(regex)) => regex.clone(),
        ("contains", Text(text)) => exactly(text),
        ("startsWith", Text(text)) => format!("^{}", exactly(text)),
        ("endsWith", Text(text)) => format!("{}$", exactly(text)),
        _ => return None,
    };
    let regex = if field == "body" { unanchored } else { within(&unanchored) };
    Some(Test { field, regex, is_negated })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_translated_whole_or_not_at_all() {
        let shown = |text: &str| {
            conditions(text).map(|all| all.iter().map(crate::features::process::shown).collect::<Vec<_>>().join(" | "))
        };
        let all = [
            (r#"body matches "^\\d+ ""#, Some(r"body=^\d+ ")),
            (r#"body not matches '^\\s'"#, Some(r"body!=^\s")),
            (r#"attributes["a.b"] == "x.y" && resource.c != nil"#, Some(r"attributes.a.b=x\.y resource.c!=")),
            (r#"attributes.url startsWith "/a" or body.code == 200"#, Some("attributes.url=/a.* | body.code=200")),
            (r#"body contains "a+b""#, Some(r"body=a\+b")),
            ("attributes.code > 499", None),
            ("attributes.a == attributes.b", None),
            (r#"not (body == "a")"#, None),
            (r#"len(body) == 0"#, None),
            ("", None),
        ];
        for (text, wanted) in &all {
            assert_eq!(shown(text).as_deref(), *wanted, "{text}");
        }
    }
}
