//! Resolves the paths and the constants of OTTL.

use super::Problem;
use super::lexer::Token;
use super::parser::Parser;
use crate::field::{SPAN_KINDS, STATUS_CODES};
use crate::suggest::nearest;
use crate::tree::Expr;
use crate::tree::path::{Path, View};
use crate::{Field, Level, Name, SHORT_NAMES, Type, Value};

/// The first words of paths that the Collector has, and that are not supported.
const OTHER_CONTEXTS: [&str; 4] = ["exemplar", "profile", "profilesample", "otelcol"];

/// Returns all paths of a level.
fn paths_of(level: Level) -> Vec<(String, Field, View)> {
    let mut paths = vec![(Field::Cache.path().to_owned(), Field::Cache, View::Plain)];
    for field in Field::ALL.iter().copied().filter(|field| field.level() == level && !field.path().is_empty()) {
        let path = field.path();
        paths.push((path.to_owned(), field, View::Plain));
        paths.extend(path.strip_suffix("_unix_nano").map(|time| (time.to_owned(), field, View::Time)));
        if field.kind() == Type::Id || field == Field::Body {
            paths.push((format!("{path}.string"), field, View::Text));
        } else if field == Field::SpanKind {
            paths.push((format!("{path}.string"), field, View::KindName));
            paths.push((format!("{path}.deprecated_string"), field, View::KindConstant));
        }
    }
    paths
}

fn find(level: Level, text: &str) -> Option<Path> {
    let (_, field, view) = paths_of(level).into_iter().find(|(path, ..)| path == text)?;
    Some(Path { field, level, view, keys: Vec::new() })
}

/// Returns every constant with its number.
fn constants() -> Vec<(String, i64)> {
    const METRIC_TYPES: [&str; 6] = ["none", "gauge", "sum", "histogram", "exponential_histogram", "summary"];
    let severities = ["trace", "debug", "info", "warn", "error", "fatal"].into_iter();
    let severities = severities.flat_map(|level| ["", "2", "3", "4"].map(|number| format!("{level}{number}")));
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let groups: [(&str, Vec<String>); 6] = [
        ("severity_number", ["unspecified".to_owned()].into_iter().chain(severities).collect()),
        ("span_kind", owned(&SPAN_KINDS)),
        ("status_code", owned(&STATUS_CODES)),
        ("metric_data_type", owned(&METRIC_TYPES)),
        ("aggregation_temporality", owned(&["unspecified", "delta", "cumulative"])),
        ("flag", owned(&["none", "no_recorded_value"])),
    ];
    let numbered = |(prefix, names): (&'static str, Vec<String>)| {
        names.into_iter().zip(0..).map(move |(name, number)| (format!("{prefix}_{name}").to_uppercase(), number))
    };
    groups.into_iter().flat_map(numbered).collect()
}

impl Parser<'_, '_> {
    pub(super) fn constant(&self, word: &str) -> Result<Expr, Problem> {
        let constants = constants();
        if let Some((_, number)) = constants.iter().find(|(name, _)| name == word) {
            return Ok(Expr::Scalar(Value::Int(*number)));
        }
        let near = nearest(word, constants.iter().map(|(name, _)| name.as_str()));
        let help = near.map_or("write a string in double quotes".to_owned(), |near| format!("did you mean `{near}`?"));
        Err(Problem::new(self.position(), format!("there is no constant `{word:.60}`"), help))
    }

    pub(super) fn path(&mut self) -> Result<Expr, Problem> {
        let at = self.position();
        let mut words = Vec::new();
        while words.is_empty() || self.eat(".") {
            let Token::Word(word) = *self.peek(0) else { return Err(self.unexpected("the name of a field")) };
            words.push(word);
            self.advance();
        }
        let mut path = match self.resolve(&words) {
            Ok(path) => path,
            Err(problem) => return self.short_name(&words).map(Expr::Name).ok_or(Problem { at, ..problem }),
        };
        let keys_at = self.position();
        path.keys = self.keys()?;
        match (path.view, path.field.kind(), path.keys.len()) {
            (_, _, 0) | (View::Plain, Type::Map | Type::Any | Type::List, _) => {}
            (_, _, 1) if path.field == Field::TraceState => path.view = View::Member,
            _ => {
                return Err(Problem::new(keys_at, format!("`{}` has no keys", words.join(".")), "remove the brackets"));
            }
        }
        Ok(Expr::Path(path))
    }

    fn short_name(&self, words: &[&str]) -> Option<Name> {
        let signal = self.context.signal;
        let short = SHORT_NAMES.iter().find(|short| [short.name] == words && short.signals.contains(&signal))?;
        Name::new(short.name, signal)
    }

    /// The position of the error is not set.
    fn resolve(&self, words: &[&str]) -> Result<Path, Problem> {
        let signal = self.context.signal;
        let whole = words.join(".");
        if OTHER_CONTEXTS.contains(&words[0]) {
            let why = format!("the paths of `{}` are not supported", words[0]);
            return Err(Problem::new(0, why, "the manual's page on OTTL lists what is supported"));
        }
        let named = Level::named(words[0]).filter(|_| words.len() > 1);
        let text = if named.is_some() { words[1..].join(".") } else { whole.clone() };
        let of_records = Level::of_records(signal);
        let levels = match named.or(self.context.level) {
            Some(level) => vec![level],
            None if of_records == Level::Point => vec![of_records, Level::Metric],
            None => vec![of_records],
        };
        if let Some(path) = levels.iter().filter(|level| level.is_of(signal)).find_map(|level| find(*level, &text)) {
            return Ok(path);
        }
        let is_of_any = |level: &Level| find(*level, &text).is_some();
        let is_short = SHORT_NAMES.iter().any(|short| short.name == whole);
        let is_of_other_signal = if named.is_some() {
            levels.iter().any(is_of_any)
        } else {
            is_short || Level::CONTEXTS.iter().any(is_of_any)
        };
        let own_levels = Level::CONTEXTS.into_iter().filter(|level| level.is_of(signal));
        let all: Vec<String> = own_levels
            .flat_map(|level| paths_of(level).into_iter().map(move |(path, ..)| format!("{}.{path}", level.name())))
            .collect();
        let in_context = format!("{}.{text}", if levels[0].is_of(signal) { levels[0] } else { of_records }.name());
        let longer = all.iter().map(String::as_str).find(|path| path.starts_with(&format!("{in_context}.")));
        let help = match longer.or_else(|| nearest(&in_context, all.iter().map(String::as_str))) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!(
                "write an attribute as `{}.attributes[\"{text:.60}\"]`, and a string in double quotes",
                of_records.name()
            ),
        };
        Err(Problem { is_of_other_signal, ..Problem::new(0, format!("{signal} have no path `{whole:.60}`"), help) })
    }
}
