//! Parses the selector of a `match` stage, such as `{app="shop", pod!~"web-.*"} |= "healthz"`.
//!
//! A negated label condition becomes the complementary expression. That is impossible for a line, so such a selector is
//! rejected.

use super::{Tests, all_except, exactly, words};

/// Returns the conditions as fields and expressions. The error continues a sentence whose subject is the selector.
pub(super) fn read(selector: &str) -> Result<Tests, String> {
    let mut rest = Scanner(selector.trim());
    let mut tests = Tests::new();
    rest.take("{").ok_or("is invalid")?;
    while rest.take("}").is_none() {
        let end = rest.0.find(['=', '!', '}']).ok_or("is not closed")?;
        let name = rest.0[..end].trim().to_owned();
        rest.0 = &rest.0[end..];
        let operator = ["=~", "!~", "!=", "="].into_iter().find(|operator| rest.take(operator).is_some());
        let operator = operator.filter(|_| !name.is_empty()).ok_or("is invalid")?;
        let value = rest.text().ok_or("contains an invalid value")?;
        let regex = match operator {
            "=" => exactly(&value),
            "=~" => value,
            "!=" => all_except(&[value]).ok_or("negates a value that is too long")?,
            _ => words(&value).and_then(|words| all_except(&words)).ok_or("negates an expression")?,
        };
        tests.push((name, regex));
        rest.take(",");
    }
    while !rest.0.is_empty() {
        let operator = ["|=", "|~", "!=", "!~", "|"].into_iter().find(|operator| rest.take(operator).is_some());
        let regex = match operator {
            Some("|=") => exactly(&rest.text().ok_or("contains an invalid string")?),
            Some("|~") => rest.text().ok_or("contains an invalid string")?,
            Some("!=" | "!~") => return Err("specifies what a line must not contain".to_owned()),
            _ => return Err("contains a parser or another expression that is not a line filter".to_owned()),
        };
        tests.push(("line".to_owned(), regex));
    }
    Ok(tests)
}

struct Scanner<'a>(&'a str);

impl Scanner<'_> {
    fn take(&mut self, word: &str) -> Option<()> {
        self.0 = self.0.strip_prefix(word)?.trim_start();
        Some(())
    }

    /// Reads a string in quotes or backticks.
    fn text(&mut self) -> Option<String> {
        if let Some(raw) = self.0.strip_prefix('`') {
            let (text, rest) = raw.split_once('`')?;
            self.0 = rest.trim_start();
            return Some(text.to_owned());
        }
        let mut out = String::new();
        let mut chars = self.0.strip_prefix('"')?.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                '"' => {
                    self.0 = self.0[at + 2..].trim_start();
                    return Some(out);
                }
                '\\' => out.push(match chars.next()?.1 {
                    'n' => '\n',
                    't' => '\t',
                    c @ ('"' | '\\') => c,
                    _ => return None,
                }),
                c => out.push(c),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_keep_their_meaning_or_are_refused() {
        let shown = |selector: &str| match read(selector) {
            Ok(tests) => tests.iter().map(|(field, regex)| format!("{field}={regex}")).collect::<Vec<_>>().join(" "),
            Err(why) => why,
        };
        let all = [
            (r#"{app="a.b", pod=~"web-.*"} |= "GET /x" |~ `\d`"#, r"app=a\.b pod=web-.* line=GET /x line=\d"),
            (r#"{ app != "" }"#, "app=.+"),
            (r#"{app!~"a|b"}"#, "app=(?:|[^ab].*|a.+|b.+)"),
            (r#"{app!~"a.*"}"#, "negates an expression"),
            (r#"{app="a"} != "x""#, "specifies what a line must not contain"),
            (r#"{app="a"} | json"#, "contains a parser or another expression that is not a line filter"),
            (r#"{app="a"#, "contains an invalid value"),
            (r#"{app}"#, "is invalid"),
            ("{", "is not closed"),
            ("app", "is invalid"),
        ];
        all.iter().for_each(|(selector, wanted)| assert_eq!(shown(selector), *wanted, "{selector}"));
    }
}
