//! Compiles the conditions of a configuration, and finds those that cannot do what they say.
//!
//! A map of fields is a short notation for the tree: each value is a regular expression or a comparison, `any`, `all`
//! and `not` combine maps, and a string is a search or a condition in OTTL.

mod checks;
mod selector;

pub use selector::Selector;

use crate::ottl::{self, Context};
use crate::query::mistake::{self, Mistake};
use crate::query::{self, Query};
use crate::record::name::Meaning;
use crate::text_test::{Quantity, TextTest, with_canonical_levels};
use crate::tree::Expr;
use crate::tree::term::Purpose;
use crate::{Arena, Comparison, Condition, FieldTest, Level, Name};
use model::pattern::{Budget, PatternError, Search};
use model::signal::Signal;
use selector::is_ottl;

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
            _ if name.contains('*') => "list the names; only `redact` and `delete` accept a pattern for them",
            _ => return,
        };
        self.report(Severity::Warning, key, format!("refers to a label or an attribute named `{name:.60}`"), help);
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
            Selector::Not(selector) => self.condition(selector).map(Condition::negated),
            Selector::Field { key, name, test } => {
                self.field(key, name, test).inspect(|it| self.check_tree(key, &it.0))
            }
            Selector::Text { key, text } if !is_ottl(text, self.signal, self.context) => self.search(key, text),
            Selector::Ottl { key, text } | Selector::Text { key, text } => self.ottl_condition(key, text),
        }
    }

    fn ottl_condition(&mut self, key: &str, text: &str) -> Option<Condition> {
        let known = self.findings.len();
        let condition = self.ottl(key, text, ottl::condition);

        match (&condition, self.findings.get_mut(known)) {
            (Some(condition), None) => self.check_tree(key, &condition.0),
            // A search with the operators of another language, such as `a or b`, looks like OTTL.
            (None, Some(error)) => {
                let respelled =
                    mistake::find_for(text, self.signal, Purpose::Rule).and_then(|mistake| mistake.respelled);
                if let Some(search) = respelled.filter(|search| !query::has_signs_of_ottl(search)) {
                    error.help = format!("{}; or for a search, write `{search}`", error.help);
                }
            }
            _ => {}
        }
        condition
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

        if let Some(mistake) = mistake::find_for(text, self.signal, purpose) {
            self.report_mistake(key, &mistake);
            return None;
        }
        Some(query.into_condition()).inspect(|condition| self.check_tree(key, &condition.0))
    }

    fn report_mistake(&mut self, key: &str, Mistake { what, respelled, ambiguity }: &Mistake) {
        let help = match respelled {
            Some(respelled) => format!("write `{respelled}`, or put a text that you search for in double quotes"),
            None => ambiguity
                .unwrap_or("write a condition such as `status>=500` or `{service=\"shop\"} |= \"timeout\"`")
                .to_owned(),
        };
        self.report(Severity::Error, key, format!("has {what}"), help);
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
            let names = [(!is_general || attribute.is_none()).then_some(&name), attribute.as_ref()];
            // A missing attribute is empty, which must not outvote a field that has a value.
            let names = names.into_iter().flatten().take(if matches("") { 1 } else { 2 });
            let tests = names.map(|name| Condition(tested(name, compiled.clone())));
            let condition = Condition::any(tests.collect());
            conditions.push(if is_negated { Condition(negated(condition.0)) } else { condition });
        }
        let compared = attribute.filter(|_| name.meaning != Some(Meaning::TracePercent)).unwrap_or(name);
        let bounds = self.bounds(key, &test.bounds)?;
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
            TextTest::whole(expression, self.budget)
        };
        let test = compiled.inspect_err(|why| self.invalid_regex(key, expression, why)).ok()?;
        let bound = expression.strip_prefix(['<', '>']).map(|rest| rest.trim_start_matches('='));
        if bound.and_then(Quantity::read).is_some() && !name.is_line() {
            let why = "is a regular expression, which does not compare numbers";
            self.report(Severity::Warning, key, why, "write a comparison such as `{ lt: 10ms }` or `{ ge: 500 }`");
        }
        Some(test)
    }

    fn bounds(&mut self, key: &str, bounds: &[(Comparison, String)]) -> Option<Vec<(Comparison, Quantity)>> {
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
        Some(compiled)
    }
}

fn tested(name: &Name, test: TextTest) -> Expr {
    Expr::Test(Box::new(Expr::Name(name.clone())), Box::new(test))
}

fn negated(condition: Expr) -> Expr {
    Expr::Not(Box::new(condition))
}
