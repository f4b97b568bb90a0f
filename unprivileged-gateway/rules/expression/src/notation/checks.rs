//! Finds the conditions that cannot do what they say. It reads the compiled tree, so it serves every notation.

use super::{Compiler, Place, Selector, Severity};
use crate::record::name::Meaning;
use crate::suggest::nearest;
use crate::text_test::{Expected, Quantity};
use crate::tree::{Expr, Relation};
use crate::{Comparison, Condition, Name};
use model::pattern::Budget;
use model::signal::Signal;

/// Returns the field that an expression tests, and what it expects there.
fn expectation(expr: &Expr) -> Option<(&Name, Expected<'_>)> {
    match expr {
        Expr::Term(term) => term.expectation(),
        Expr::Test(value, test) => match &**value {
            Expr::Name(name) => Some((name, test.expected()?)),
            _ => None,
        },
        Expr::Compare(left, Relation::Equal | Relation::Unequal, right) => match (&**left, &**right) {
            (Expr::Name(name), Expr::Text(text)) => {
                Some((name, Expected::Words(vec![String::from_utf8_lossy(text).into_owned()])))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Returns the words of which a field must have one if the expression holds.
fn required_words(expr: &Expr) -> Option<(&Name, Vec<String>)> {
    match expr {
        Expr::Any(parts) | Expr::Or(parts) => {
            let (name, mut words) = required_words(parts.first()?)?;
            for part in &parts[1..] {
                let (_, more) = required_words(part).filter(|(other, _)| other.text() == name.text())?;
                words.extend(more);
            }
            Some((name, words))
        }
        Expr::Compare(_, Relation::Unequal, _) => None,
        _ => match expectation(expr)? {
            (name, Expected::Words(words)) if !name.is_line() => Some((name, words)),
            _ => None,
        },
    }
}

/// Returns the expressions that must all hold.
fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::All(parts) => parts.iter().flat_map(conjuncts).collect(),
        _ => vec![expr],
    }
}

impl Compiler<'_> {
    /// Warns if selectors that must all hold allow one field only different words.
    pub fn check_contradictions(&mut self, selectors: &[&Selector]) {
        let mut allowed: Vec<(String, Vec<String>)> = Vec::new();
        let mut open = selectors.to_vec();

        while let Some(selector) = open.pop() {
            let key = match selector {
                Selector::Field { key, .. } | Selector::Ottl { key, .. } | Selector::Text { key, .. } => key,
                Selector::All(parts) => {
                    open.extend(parts);
                    continue;
                }
                Selector::Any(parts) if parts.len() == 1 => {
                    open.extend(parts);
                    continue;
                }
                Selector::Any(_) | Selector::Not(_) => continue,
            };
            // A search with a finding of its own may be compiled in two readings, which contradict each other.
            let mut findings = Vec::new();
            let mut quiet = Compiler { budget: &mut Budget::default(), findings: &mut findings, ..*self };
            let Some(Condition(expr)) = quiet.condition(selector) else { continue };
            if matches!(selector, Selector::Text { .. }) && !findings.is_empty() {
                continue;
            }

            for (name, own) in conjuncts(&expr).into_iter().filter_map(required_words) {
                let name = name.text();
                let is_own = |word: &String| own.iter().any(|it| it.eq_ignore_ascii_case(word));
                if allowed.iter().any(|(other, words)| other == name && !words.iter().any(is_own)) {
                    let why = format!("can never hold, because another condition needs another `{name:.60}`");
                    let help = match selector {
                        Selector::Field { .. } => "list the values in one condition, as in `a|b`",
                        _ => "join the values with `OR`",
                    };
                    self.report(Severity::Warning, key, why, help);
                }
                allowed.push((name.to_owned(), own));
            }
        }
    }

    /// Warns about the tests in a tree that no record can pass.
    pub(super) fn check_tree(&mut self, key: &str, expr: &Expr) {
        let mut bounds: Vec<(&Name, Vec<(Comparison, Quantity)>)> = Vec::new();

        for part in conjuncts(expr) {
            match expectation(part) {
                Some((name, Expected::Bound(comparison, bound))) => {
                    match bounds.iter_mut().find(|(other, _)| other.text() == name.text()) {
                        Some((_, known)) => known.push((comparison, bound)),
                        None => bounds.push((name, vec![(comparison, bound)])),
                    }
                }
                Some((name, expected)) => self.check_values(key, name, &expected),
                None => {
                    for child in part.children() {
                        self.check_tree(key, child);
                    }
                }
            }
        }

        for (why, help) in bounds.iter().filter_map(|(name, bounds)| why_never_within(name, bounds)) {
            self.report(Severity::Warning, key, format!("can never hold, because {why}"), help);
        }
    }

    /// Warns about an expression, or a word in a list of alternatives, that matches none of a field's values.
    fn check_values(&mut self, key: &str, name: &Name, expected: &Expected<'_>) {
        let known: Vec<&str> = match (self.sources, name.known_values()) {
            (Some(sources), _) if name.meaning == Some(Meaning::Source) => {
                let is_possible = |source: &&str| self.place != Place::Stage || has_signal(source, self.signal);
                sources.iter().map(String::as_str).filter(is_possible).collect()
            }
            (_, Some(values)) => values.to_vec(),
            _ => return,
        };

        let unknown = match expected {
            Expected::Words(words) => words.iter().map(String::as_str).find(|it| !it.is_empty() && !known.contains(it)),
            Expected::Expression(pattern, text) if !known.iter().chain(&[""]).any(|it| pattern.is_match(it)) => {
                Some(*text)
            }
            Expected::Expression(..) | Expected::Bound(..) => None,
        };
        let Some(unknown) = unknown else { return };

        let what = match name.meaning {
            Some(Meaning::Source) if self.place == Place::Stage => &format!("source of {}", self.signal),
            Some(Meaning::Source) => "source of this gateway",
            Some(Meaning::Level) => "level",
            Some(Meaning::Status) => "status of a span",
            _ => "kind of span",
        };
        let by_prefix = known.iter().copied().find(|value| value.starts_with(&format!("{unknown}/")));
        let mut help = match by_prefix.or_else(|| nearest(unknown, known.iter().copied())) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("use one of {}", known.join(", ")),
        };
        if name.meaning != Some(Meaning::Level) {
            help += &format!(" For a label or attribute with this name, write `attribute.{}`.", name.text());
        }
        self.report(Severity::Warning, key, format!("matches no {what}: `{unknown:.60}`"), help);
    }
}

/// Returns the reason and the cure if no value of the field is within the bounds.
fn why_never_within(name: &Name, bounds: &[(Comparison, Quantity)]) -> Option<(&'static str, &'static str)> {
    let (_, first) = bounds.first()?;
    let is_within =
        |value: f64| bounds.iter().all(|(comparison, bound)| comparison.holds(Quantity { value, ..*first }, *bound));
    let mut edges = bounds.iter().flat_map(|(_, bound)| [bound.value.next_down(), bound.value, bound.value.next_up()]);
    match name.meaning {
        Some(Meaning::Level) => {
            Some(("levels are not numbers", "list the levels, as in `level: \"error|fatal|critical\"`"))
        }
        Some(Meaning::Status | Meaning::Kind) => Some((
            "this field of a span is a word",
            "write a word such as `error`, or name an attribute such as `http.response.status_code`",
        )),
        Some(Meaning::Duration) if !first.is_duration => {
            Some(("the bound has no unit", "write a duration such as 250ms"))
        }
        Some(Meaning::TracePercent)
            if !edges.clone().chain([50.0]).any(|at| (0.0..100.0).contains(&at) && is_within(at)) =>
        {
            Some(("it is a number from 0 to below 100", "write a bound such as `{ lt: 10 }`"))
        }
        _ if !edges.any(is_within) => Some((
            "no value is within all its bounds",
            "all bounds must hold; use `any` for a value outside of a range",
        )),
        _ => None,
    }
}

fn has_signal(source: &str, signal: Signal) -> bool {
    match source {
        "otlp" => true,
        _ if source.starts_with("kafka/") => signal != Signal::Profiles,
        "remote_write" | "scrape" | "span_metrics" | "process" => signal == Signal::Metrics,
        "probe" | "pull" => signal == Signal::Profiles,
        _ => signal == Signal::Logs,
    }
}
