//! Parses and evaluates Kubernetes label selectors in the syntax of `kubectl -l`.

/// A parsed selector. All of its requirements must hold; an empty one matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelSelector(Vec<(String, Operator)>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Operator {
    In(Vec<String>),
    NotIn(Vec<String>),
    Exists,
    Absent,
    Above(i64),
    Below(i64),
}

impl LabelSelector {
    /// The accepted forms, for error messages.
    pub const HELP: &str = "use the syntax of `kubectl -l`, such as `app=web,tier!=db,team in (a,b),canary,!legacy`";

    /// Parses a selector. The error quotes the requirement that is invalid.
    pub fn parse(text: &str) -> Result<LabelSelector, String> {
        if text.trim().is_empty() {
            return Ok(LabelSelector::default());
        }
        let mut in_list = false;
        let parts = text.split(|c| {
            in_list = c == '(' || (in_list && c != ')');
            c == ',' && !in_list
        });
        let parsed =
            parts.map(|part| requirement(part.trim()).ok_or(format!("`{}` is not a valid requirement", part.trim())));
        parsed.collect::<Result<_, _>>().map(LabelSelector)
    }

    /// Whether an object is selected. `label` returns the value of one of the object's labels.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|(key, test)| {
            let value = label(key);
            let is_in = |values: &[String]| values.iter().any(|one| Some(one.as_str()) == value);
            let number = || value.and_then(|value| value.parse::<i64>().ok());
            match test {
                Operator::In(values) => is_in(values),
                Operator::NotIn(values) => !is_in(values),
                Operator::Exists => value.is_some(),
                Operator::Absent => value.is_none(),
                Operator::Above(limit) => number().is_some_and(|number| number > *limit),
                Operator::Below(limit) => number().is_some_and(|number| number < *limit),
            }
        })
    }
}

fn is_value_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}

fn requirement(text: &str) -> Option<(String, Operator)> {
    let (is_negated, text) = text.strip_prefix('!').map_or((false, text), |rest| (true, rest.trim_start()));
    let (key, rest) = text.split_at(text.find(|c| !is_value_char(c) && c != '/').unwrap_or(text.len()));
    let value = |text: &str| text.trim().chars().all(is_value_char).then(|| text.trim().to_owned());
    let list = |text: &str| -> Option<Vec<String>> {
        text.trim().strip_prefix('(')?.strip_suffix(')')?.split(',').map(value).collect()
    };
    let rest = rest.trim_start();
    let operator = ["==", "!=", "=", ">", "<", "notin", "in"].into_iter().find(|word| rest.starts_with(word));
    let operand = &rest[operator.map_or(0, str::len)..];
    let test = match (is_negated, operator) {
        (true, None) if rest.is_empty() => Operator::Absent,
        (false, None) if rest.is_empty() => Operator::Exists,
        (false, Some("=" | "==")) => Operator::In(vec![value(operand)?]),
        (false, Some("!=")) => Operator::NotIn(vec![value(operand)?]),
        (false, Some("in")) => Operator::In(list(operand)?),
        (false, Some("notin")) => Operator::NotIn(list(operand)?),
        (false, Some(">")) => Operator::Above(operand.trim().parse().ok()?),
        (false, Some("<")) => Operator::Below(operand.trim().parse().ok()?),
        _ => return None,
    };
    (!key.is_empty()).then(|| (key.to_owned(), test))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_as_in_kubectl() {
        let labels = [("app", "web"), ("example.org/tier", ""), ("rank", "3")];
        let matches = |text: &str| {
            let selector = LabelSelector::parse(text).unwrap_or_else(|why| panic!("{text}: {why}"));
            selector.matches(|key| labels.iter().find(|(name, _)| *name == key).map(|(_, value)| *value))
        };
        let selected = ["", "app=web", "app == web", "x!=y", "app in (db, web),rank", "x notin (a)", "!x", "rank>2"];
        for text in selected.into_iter().chain(["example.org/tier="]) {
            assert!(matches(text), "{text}");
        }
        for text in ["app=w.b", "app!=web", "app=web,x", "app notin (db,web)", "!app", "rank<3", "app>1", "x="] {
            assert!(!matches(text), "{text}");
        }
        for text in ["app: web", "app=web,", "=web", "app in web", "app in (a", "!app=web", "app=a b", "rank>x"] {
            assert!(LabelSelector::parse(text).is_err(), "{text}");
        }
    }
}
