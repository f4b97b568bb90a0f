//! Reads simple conditions of OTTL as tests of fields, so that they can be negated and compared for routes.
//!
//! It covers `attributes["a"] == "b"`, `IsMatch(name, "c")`, `and` and `or`.

use crate::graph::{Test, Tests, exactly, within};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token {
    /// A name with its dots, or a number.
    Word(String),
    Text(String),
    Sign(&'static str),
}

const SIGNS: [&str; 11] = ["==", "!=", "&&", "||", "(", ")", "[", "]", ",", "<", ">"];

/// Splits a text of OTTL, or of the similar language of `filelog`, which also has `&&`, `||` and single quotes.
pub(crate) fn tokens(text: &str) -> Option<Vec<Token>> {
    let mut rest = text.trim_start();
    let mut found = Vec::new();
    while let Some(c) = rest.chars().next() {
        let end;
        if c == '"' || c == '\'' {
            let mut out = String::new();
            let mut chars = rest.char_indices().skip(1);
            end = loop {
                match chars.next()? {
                    (at, quote) if quote == c => break at + 1,
                    (_, '\\') => match chars.next()?.1 {
                        c @ ('"' | '\'' | '\\') => out.push(c),
                        _ => return None,
                    },
                    (_, c) => out.push(c),
                }
            };
            found.push(Token::Text(out));
        } else if let Some(sign) = SIGNS.into_iter().find(|sign| rest.starts_with(sign)) {
            end = sign.len();
            found.push(Token::Sign(sign));
        } else {
            end = rest.find(|c: char| !c.is_alphanumeric() && !"_.".contains(c)).unwrap_or(rest.len());
            found.push(Token::Word(rest.get(..end).filter(|word| !word.is_empty())?.to_owned()));
        }
        rest = rest[end..].trim_start();
    }
    Some(found)
}

/// Parses alternative conditions, each with tests that must all match. Returns `None` outside the supported subset.
pub(crate) fn conditions(text: &str) -> Option<Vec<Tests>> {
    let tokens = tokens(text)?;
    let one = |part: &[Token]| {
        part.split(|token| *token == Token::Word("and".to_owned())).map(test).collect::<Option<Tests>>()
    };
    tokens.split(|token| *token == Token::Word("or".to_owned())).map(one).collect()
}

/// Returns whether a field is built in, and not an attribute.
fn is_own(name: &str) -> bool {
    ["line", "name"].contains(&name)
}

/// Parses `attributes["a"]`, `resource.attributes["a"]`, `name` or `body`.
fn field(tokens: &[Token]) -> Option<String> {
    use Token::{Sign, Text, Word};
    match tokens {
        [Word(map), Sign("["), Text(key), Sign("]")] if map == "attributes" || map.ends_with(".attributes") => {
            (!is_own(key) && key != "level").then(|| key.clone())
        }
        [Word(word)] => match word.as_str() {
            "name" | "span.name" | "metric.name" => Some("name".to_owned()),
            "body" | "log.body" => Some("line".to_owned()),
            _ => None,
        },
        _ => None,
    }
}

fn test(tokens: &[Token]) -> Option<Test> {
    use Token::{Sign, Text, Word};
    if let [Word(function), Sign("("), inner @ .., Sign(","), Text(regex), Sign(")")] = tokens {
        let field = field(inner).filter(|_| function == "IsMatch")?;
        // Both programs search a line unanchored.
        let regex = if field == "line" { regex.clone() } else { within(regex) };
        return Some(Test::new(field, regex));
    }
    let at = tokens.iter().position(|token| matches!(token, Sign("==" | "!=")))?;
    let name = field(&tokens[..at])?;
    let value = &tokens[at + 1..];
    let is_equal = tokens[at] == Sign("==");
    let [Text(value) | Word(value)] = value else { return None };
    let is_nil = matches!(&tokens[at + 1], Word(word) if word == "nil");
    // Any other word is a path, whose value is not known here.
    let is_literal = is_nil || value.parse::<f64>().is_ok() || matches!(value.as_str(), "true" | "false");
    if !is_literal && matches!(&tokens[at + 1], Word(_)) {
        return None;
    }
    let value = if is_nil { "" } else { value };
    let regex = if name == "line" { format!("^{}$", exactly(value)) } else { exactly(value) };
    Some(Test::new(name, regex).negated(!is_equal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simple_conditions_are_translated_whole_and_others_not_at_all() {
        let shown = |text: &str| {
            conditions(text).map(|all| all.iter().map(crate::features::process::shown).collect::<Vec<_>>().join(" | "))
        };
        let all = [
            (r#"attributes["http.route"] == "/healthz""#, Some("http.route=/healthz")),
            (r#"IsMatch(body, "a.b") and resource.attributes["x"] != nil"#, Some("line=a.b x!=")),
            (r#"name == "a" or attributes["code"] == 200"#, Some("name=a | code=200")),
            (r#"body == "a.b""#, Some(r"line=^a\.b$")),
            (r#"severity_number < 9"#, None),
            (r#"attributes["a"] == name"#, None),
            (r#"attributes["a"] == "b" and kind == 3"#, None),
            (r#"not IsMatch(name, "a")"#, None),
            (r#"body != "a""#, Some("line!=^a$")),
            (r#"attributes["a"]"#, None),
            ("\"", None),
        ];
        for (text, wanted) in &all {
            assert_eq!(shown(text).as_deref(), *wanted, "{text}");
        }
    }
}
