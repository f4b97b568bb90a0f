//! Compiles the conditions of a configuration, and finds those that cannot do what they say.
//!
//! A map of fields is a short notation for the tree: each value is a regular expression or a comparison, `any`, `all`
//! and `not` combine maps, and a string is a search or a condition in OTTL.

use crate::ottl::{self, Context};
use crate::query::{self, Query};
use crate::record::name::Meaning;
use crate::suggest::nearest;
use crate::text_test::{Quantity, TextTest};
use crate::tree::Expr;
use crate::tree::term::Purpose;
use crate::{Arena, Comparison, Condition, FieldTest, Level, Name};
use logs::level;
use model::pattern::{Budget, Pattern, PatternError, Search};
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Error,
    /// The rule works, but cannot do what it says.
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub key: String,
    /// The problem, phrased to follow the key: `has ...` or `is ...`.
    pub why: String,
    pub help: String,
}

/// Where a condition stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A field that the signal does not have is an error.
    Stage,
    /// A destination has several signals. A condition on a field that one of them does not have is omitted.
    Destination,
    /// A rule with such a condition never matches, and the source outranks the record.
    TenantRule,
}

/// Compiles the conditions and statements of one signal.
pub struct Compiler<'a> {
    pub signal: Signal,
    pub place: Place,
    /// The context of the paths of OTTL that name none.
    pub context: Option<Level>,
    /// The names of the sources that this gateway can get records from, if they are known.
    pub sources: Option<&'a [String]>,
    /// Bounds the size of all compiled expressions together.
    pub budget: &'a mut Budget,
    pub findings: &'a mut Vec<Finding>,
}

/// No source has this name, so an expression that matches it is not about particular sources.
const ANY_TEXT: &str = "\u{1}x";

impl Compiler<'_> {
    pub fn report(&mut self, severity: Severity, key: &str, why: impl Into<String>, help: impl Into<String>) {
        self.findings.push(Finding { severity, key: key.to_owned(), why: why.into(), help: help.into() });
    }

    pub fn invalid_regex(&mut self, key: &str, expression: &str, why: &PatternError) {
        let help = "write an RE2 expression in single quotes, such as '\\b\\d{16}\\b'";
        self.report(Severity::Error, key, format!("cannot be used: the regex `{expression:.60}` {why}"), help);
    }

    /// Warns about a path of OTTL or a pattern in a place that takes a name.
    pub fn check_plain_name(&mut self, key: &str, name: &str) {
        let help = match name {
            _ if name.contains("[\"") => "write only the name, or write the whole condition or statement in OTTL",
            _ if name.contains('*') => "list the names, or use `delete_matching_keys` in a stage `transform`",
            _ => return,
        };
        self.report(Severity::Warning, key, format!("refers to a label or an attribute named `{name:.60}`"), help);
    }

    /// Warns if selectors that must all hold allow one field only different words.
    pub fn check_contradictions(&mut self, selectors: &[&Selector]) {
        let mut allowed: Vec<(&str, Vec<&str>)> = Vec::new();
        let mut open = selectors.to_vec();
        while let Some(selector) = open.pop() {
            match selector {
                Selector::All(parts) => open.extend(parts),
                Selector::Field { key, name, test } if name != "line" => {
                    let Some(own) = test.matches.as_deref().and_then(words) else { continue };
                    let own: Vec<&str> = own.into_iter().map(|word| canonical(name, word)).collect();
                    if allowed
                        .iter()
                        .any(|(other, words)| other == name && !words.iter().any(|word| own.contains(word)))
                    {
                        let why = format!("can never hold, because another condition needs another `{name:.60}`");
                        self.report(Severity::Warning, key, why, "list the values in one condition, as in `a|b`");
                    }
                    allowed.push((name, own));
                }
                _ => {}
            }
        }
    }

    /// Returns `None` if the signal has no such field. In a stage that is an error.
    pub fn name(&mut self, key: &str, name: &str) -> Option<Name> {
        self.check_plain_name(key, name);
        let resolved = Name::new(name, self.signal);
        if resolved.is_none() && self.place == Place::Stage {
            let help = match self.signal {
                Signal::Logs => "use `line`, `level`, or the name of a label or attribute",
                Signal::Traces => "use `name` for the span name, or the name of an attribute",
                _ => "use `name` for the metric name, or the name of a label or attribute",
            };
            self.report(Severity::Error, key, format!("is a field that {} do not have: `{name}`", self.signal), help);
        }
        resolved.map(|name| if self.place == Place::TenantRule { name.preferring_source() } else { name })
    }

    /// Returns `None` if nothing of the selector applies to the signal, or if it has errors.
    pub fn condition(&mut self, selector: &Selector) -> Option<Condition> {
        let mut compile_all = |selectors: &[Selector]| -> Vec<Condition> {
            selectors.iter().filter_map(|selector| self.condition(selector)).collect()
        };
        match selector {
            Selector::All(selectors) => {
                let conditions = compile_all(selectors);
                let is_whole = conditions.len() == selectors.len();
                let applies = is_whole || !conditions.is_empty() && self.place != Place::TenantRule;
                applies.then(|| Condition::all(conditions))
            }
            Selector::Any(selectors) => {
                Some(compile_all(selectors)).filter(|conditions| !conditions.is_empty()).map(Condition::any)
            }
            Selector::Not(selector) => self.condition(selector).map(|condition| negated(condition.0)).map(Condition),
            Selector::Field { key, name, test } => self.field(key, name, test),
            Selector::Ottl { key, text } => self.ottl(key, text, ottl::condition),
            Selector::Text { key, text } if self.is_ottl(text) => self.ottl(key, text, ottl::condition),
            Selector::Text { key, text } => self.search(key, text),
        }
    }

    /// A text such as `severity_number<9` is valid in both notations. It is OTTL if it has only paths of OTTL for some
    /// signal, so that the choice is the same for all signals.
    fn is_ottl(&self, text: &str) -> bool {
        let has_only_paths = |signal: Signal| {
            let level = self.context.filter(|_| signal == self.signal);
            let context = &mut Context { signal, level, budget: &mut Budget::default(), warnings: Vec::new() };
            ottl::condition(text, context).is_ok_and(|condition| condition.reads().names.is_empty())
        };
        text.trim().is_empty() || query::has_signs_of_ottl(text) || Signal::ALL.into_iter().any(has_only_paths)
    }

    fn search(&mut self, key: &str, text: &str) -> Option<Condition> {
        if query::is_too_long(text) {
            let why = format!("is a search with more than {} words or brackets", query::WORDS_MAX);
            self.report(Severity::Error, key, why, "write a list of shorter conditions");
            return None;
        }
        let purpose = if self.place == Place::TenantRule { Purpose::Tenant } else { Purpose::Rule };
        let query = Query::compile(text, self.signal, purpose);
        for name in &query.keys {
            // A log line may have a field `name`.
            if name != "name" {
                self.name(key, name)?;
            }
        }
        Some(query.into_condition())
    }

    pub fn statement(&mut self, key: &str, text: &str) -> Option<crate::Statement> {
        self.ottl(key, text, ottl::statement)
    }

    fn ottl<T>(
        &mut self,
        key: &str,
        text: &str,
        parse: fn(&str, &mut Context<'_>) -> Result<T, ottl::Problem>,
    ) -> Option<T> {
        let mut context =
            Context { signal: self.signal, level: self.context, budget: self.budget, warnings: Vec::new() };
        let result = parse(text, &mut context);
        let mut problems: Vec<_> = context.warnings.into_iter().map(|warning| (Severity::Warning, warning)).collect();
        let is_reported = |error: &&ottl::Problem| !error.is_of_other_signal || self.place == Place::Stage;
        problems.extend(result.as_ref().err().filter(is_reported).map(|error| (Severity::Error, error.clone())));
        for (severity, problem) in problems {
            let what = if severity == Severity::Error { "has an error" } else { "has a mistake" };
            self.report(severity, key, format!("{what} {}", problem.describe(text)), problem.help);
        }
        result.ok()
    }

    fn field(&mut self, key: &str, text: &str, test: &FieldTest) -> Option<Condition> {
        let name = self.name(key, text)?;
        if *test == FieldTest::default() {
            self.report(
                Severity::Error,
                key,
                "has no condition",
                "write a regex, or a comparison such as `{ ge: 500 }`",
            );
            return None;
        }
        // Stages had no field `source` at first, so an attribute with that name still meets their conditions.
        let attribute = Name::attribute(text, self.signal);
        let is_frame_field =
            matches!(name.meaning, Some(Meaning::Source | Meaning::SenderTenant | Meaning::TracePercent));
        let attribute = (is_frame_field && self.place == Place::Stage).then_some(attribute);
        let mut conditions = Vec::new();
        for (expression, is_negated) in [(&test.matches, false), (&test.not, true)] {
            let Some(expression) = expression else { continue };
            let compiled = self.expression(key, &name, expression)?;
            let matches = |text: &str| compiled.holds(text.into(), &Arena::default()) == Ok(true);
            let is_general = name.meaning == Some(Meaning::Source) && (matches(ANY_TEXT) || matches(""));
            let names = [Some(&name).filter(|_| !is_general || attribute.is_none()), attribute.as_ref()];
            // A missing attribute is empty, which must not outvote a field that has a value.
            let names = names.into_iter().flatten().take(if matches("") { 1 } else { 2 });
            let tests = names.map(|name| Condition(tested(name, compiled.clone())));
            let condition = Condition::any(tests.collect());
            conditions.push(if is_negated { Condition(negated(condition.0)) } else { condition });
        }
        let compared = attribute.filter(|_| name.meaning != Some(Meaning::TracePercent)).unwrap_or(name);
        let bounds = self.bounds(key, &compared, &test.bounds)?;
        conditions.extend(
            bounds
                .into_iter()
                .map(|(comparison, bound)| Condition(tested(&compared, TextTest::Compare(comparison, bound)))),
        );
        Some(Condition::all(conditions))
    }

    fn expression(&mut self, key: &str, name: &Name, expression: &str) -> Option<TextTest> {
        let is_level = name.meaning == Some(Meaning::Level);
        let expression = &if is_level { with_canonical_levels(expression) } else { expression.to_owned() };
        let compiled = if name.is_line() {
            Search::new(expression, self.budget).map(TextTest::Within)
        } else {
            Pattern::new(expression, self.budget).map(TextTest::Whole)
        };
        let test = compiled.inspect_err(|why| self.invalid_regex(key, expression, why)).ok()?;
        let bound = expression.strip_prefix(['<', '>']).map(|rest| rest.trim_start_matches('='));
        if bound.and_then(Quantity::read).is_some() && !name.is_line() {
            let why = "is a regular expression, which does not compare numbers";
            self.report(Severity::Warning, key, why, "write a comparison such as `{ lt: 10ms }` or `{ ge: 500 }`");
        }
        let sources = self.sources.filter(|_| name.meaning == Some(Meaning::Source));
        let known: Option<Vec<&str>> = match sources {
            Some(sources) => {
                let is_possible = |source: &&str| self.place != Place::Stage || has_signal(source, self.signal);
                Some(sources.iter().map(String::as_str).filter(is_possible).collect())
            }
            None => name.known_values().map(<[_]>::to_vec),
        };
        if let Some(known) = known {
            self.check_values(key, name, expression, &test, &known);
        }
        Some(test)
    }

    /// Warns about an expression, or a word in a list of alternatives, that matches none of a field's values.
    fn check_values(&mut self, key: &str, name: &Name, expression: &str, test: &TextTest, known: &[&str]) {
        let is_unknown = |word: &&str| !word.is_empty() && !known.contains(word);
        let matches_any =
            known.iter().chain(&[""]).any(|value| test.holds((*value).into(), &Arena::default()) == Ok(true));
        let unknown = match words(expression) {
            Some(words) => words.into_iter().find(is_unknown),
            None => Some(expression).filter(|_| !matches_any),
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
            help += &format!(
                " For a label or attribute with this name, write `attribute.{}`.",
                key.rsplit('.').next().unwrap_or(key)
            );
        }
        self.report(Severity::Warning, key, format!("matches no {what}: `{unknown:.60}`"), help);
    }

    fn bounds(
        &mut self,
        key: &str,
        name: &Name,
        bounds: &[(Comparison, String)],
    ) -> Option<Vec<(Comparison, Quantity)>> {
        let mut compiled = Vec::new();
        for (comparison, text) in bounds {
            let Some(bound) = Quantity::read(text) else {
                let help = "write a number such as 500 or 0.5, or a duration such as 250ms";
                self.report(
                    Severity::Error,
                    key,
                    format!("is compared with `{text:.60}`, which is not a number"),
                    help,
                );
                return None;
            };
            compiled.push((*comparison, bound));
        }
        if let Some((why, help)) = why_never_within(name, &compiled) {
            self.report(Severity::Warning, key, format!("can never hold, because {why}"), help);
        }
        Some(compiled)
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
        "remote_write" | "scrape" | "span_metrics" | "process" => signal == Signal::Metrics,
        "probe" | "pull" => signal == Signal::Profiles,
        _ => signal == Signal::Logs,
    }
}

fn tested(name: &Name, test: TextTest) -> Expr {
    Expr::Test(Box::new(Expr::Name(name.clone())), Box::new(test))
}

fn negated(condition: Expr) -> Expr {
    Expr::Not(Box::new(condition))
}

/// Returns the words of an expression such as `a|b` or `(a|b)`.
fn words(expression: &str) -> Option<Vec<&str>> {
    let list = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(expression);
    list.chars().all(|c| c.is_ascii_alphanumeric() || "|/_-".contains(c)).then(|| list.split('|').collect())
}

/// Replaces the spellings of levels in a list of words, such as `ERROR` or `warning`, with their names.
fn with_canonical_levels(expression: &str) -> String {
    let Some(words) = words(expression) else { return expression.to_owned() };
    words.into_iter().map(|word| canonical("level", word)).collect::<Vec<_>>().join("|")
}

/// Returns the name of a level for a longer or a shorter spelling of it. A level that is only counted as another, as
/// `notice` is as `info`, stays as it is, because the other would select more records.
fn canonical<'w>(field: &str, word: &'w str) -> &'w str {
    let lower = word.to_ascii_lowercase();
    let is_spelling = |level: &&str| {
        let mut letters = level.chars();
        lower.starts_with(level) || lower.chars().all(|letter| letters.any(|own| own == letter))
    };
    level::of_value(word.as_bytes()).filter(|_| field == "level" && word.len() > 2).filter(is_spelling).unwrap_or(word)
}
