//! Parses the selector of a `match` stage, such as `{app="shop", pod!~"web-.*"} |= "healthz"`.

use crate::graph::{Test, Tests, exactly};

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
        let regex = if operator.ends_with('~') { value } else { exactly(&value) };
        tests.push(Test::new(name, regex).negated(operator.starts_with('!')));
        rest.take(",");
    }
    while !rest.0.is_empty() {
        let operator = ["|=", "|~", "!=", "!~"].into_iter().find(|operator| rest.take(operator).is_some());
        let operator = operator.ok_or("contains a parser or another expression that is not a line filter")?;
        let value = rest.text().ok_or("contains an invalid string")?;
        let regex = if operator.ends_with('~') { value } else { exactly(&value) };
        tests.push(Test::new("line", regex).negated(operator.starts_with('!')));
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
            Ok(tests) => crate::features::process::shown(&tests),
            Err(why) => why,
        };
        let all = [
            (r#"{app="a.b", pod=~"web-.*"} |= "GET /x" |~ `\d`"#, r"app=a\.b pod=web-.* line=GET /x line=\d"),
            (r#"{ app != "" }"#, "app!="),
            (r#"{app!~"a.*", pod!="a.b"}"#, r"app!=a.* pod!=a\.b"),
            (r#"{app="a"} != "x." !~ "y.""#, r"app=a line!=x\. line!=y."),
            (r#"{app="a"} | json"#, "contains a parser or another expression that is not a line filter"),
            (r#"{app="a"#, "contains an invalid value"),
            (r#"{app}"#, "is invalid"),
            ("{", "is not closed"),
            ("app", "is invalid"),
        ];
        for (selector, wanted) in &all {
            assert_eq!(shown(selector), *wanted, "{selector}");
        }
    }
}
