//! The format of test files.
//!
//! Each case has one record, target or series and the expected result. [`validation_errors`] finds invalid cases before
//! any case is run.

use config::unit::FreeText;
use config::{Config, SemanticError, Stage, nearest};
use model::pattern::{Budget, Pattern};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;
use store::process::sample;

/// The stage names that are reported when relabelling drops a target or series.
pub(super) const RELABEL: &str = "relabel";
pub(super) const METRIC_RELABEL: &str = "metric_relabel";
pub(super) const WRITE_RELABEL: &str = model::drop_rule::DropRule::WriteRelabel.name();
/// The names that are reported when a destination does not get a record.
pub(super) const WHERE: &str = "where";
pub(super) const HOLD_BACK: &str = "hold_back";
/// `dropped: false` expects that the record is kept.
pub(super) const BY_NONE: &str = "false";
/// `dropped: true` matches any stage.
pub(super) const BY_ANY: &str = "true";

type Texts = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TestFile {
    pub(super) tests: Vec<Case>,
}

/// A test case. It has exactly one of `log`, `span`, `target` and `series`, except that a series may also have a
/// target.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    /// The name that is printed if the test fails.
    pub(super) name: String,
    #[serde(default)]
    pub(super) log: Option<Log>,
    #[serde(default)]
    pub(super) span: Option<Span>,
    /// The target's labels before relabelling, including `__address__`.
    #[serde(default)]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub(super) target: Option<Texts>,
    /// The labels of the series, including `__name__`.
    #[serde(default)]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub(super) series: Option<Texts>,
    /// The scrape job whose rules apply: `static/NAME` or `files/NAME`.
    #[serde(default)]
    pub(super) scrape: Option<String>,
    /// The destination that receives the record, as `KIND/NAME`. For a series, a name alone is one of
    /// `send.remote_write`, and its `where` and `hold_back` are not applied.
    #[serde(default)]
    pub(super) send: Option<String>,
    /// How sampling stages treat the record.
    #[serde(default)]
    pub(super) sample: Sample,
    pub(super) expect: Expected,
}

/// An OTLP log record, or a line from a container or a file.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Log {
    /// For a container or a file this may be several lines, which `parse` may join.
    #[schemars(with = "FreeText")]
    pub(super) line: String,
    #[serde(default)]
    pub(super) level: Option<String>,
    /// For a line from a container or a file, these are the metadata that its path does not provide, such as `app`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub(super) attributes: Texts,
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub(super) resource: Texts,
    /// The container that wrote the line, as `NAMESPACE/POD/CONTAINER`.
    #[serde(default)]
    pub(super) pod: Option<String>,
    #[serde(default)]
    pub(super) stream: Output,
    /// The entry of `logs.files` that the line was read from.
    #[serde(default)]
    pub(super) file: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Output {
    #[default]
    Stdout,
    Stderr,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Span {
    pub(super) name: String,
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub(super) attributes: Texts,
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub(super) resource: Texts,
    /// The trace ID as 32 hexadecimal digits. With `sample: real` it determines whether the span is kept.
    #[serde(default)]
    pub(super) trace_id: Option<String>,
}

/// Makes sampling deterministic. A stage that samples between 0 and 100 % keeps everything, drops everything, or
/// decides as it would in the gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Sample {
    #[default]
    Keep,
    Drop,
    Real,
}

/// The expected result. Fields that are not given are not compared, except for additional `labels`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Expected {
    /// The name of the stage that must drop the record, or `true` for any stage.
    pub(super) dropped: Option<String>,
    pub(super) line: Option<ExpectedValue>,
    pub(super) level: Option<ExpectedValue>,
    /// The time of a log record in RFC 3339 and UTC, without trailing zeros in its fraction.
    pub(super) time: Option<ExpectedValue>,
    pub(super) trace_id: Option<ExpectedValue>,
    pub(super) span_id: Option<ExpectedValue>,
    /// The number of records that the lines become. The other expectations apply to the first.
    pub(super) records: Option<ExpectedValue>,
    pub(super) name: Option<ExpectedValue>,
    pub(super) attributes: Option<BTreeMap<String, ExpectedValue>>,
    pub(super) labels: Option<BTreeMap<String, ExpectedValue>>,
    /// Whether additional labels or attributes fail the test. The default is true for labels and false for attributes.
    pub(super) exact: Option<bool>,
}

/// An exact string, or a regular expression that must match the whole value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum ExpectedValue {
    Text(#[schemars(with = "FreeText")] String),
    Like(Like),
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Like {
    matches: String,
}

impl ExpectedValue {
    /// A missing value is compared as the empty string.
    pub(super) fn holds(&self, found: &str) -> bool {
        match self {
            ExpectedValue::Text(text) => text == found,
            ExpectedValue::Like(Like { matches }) => {
                Pattern::new(matches, &mut Budget::default()).is_ok_and(|pattern| pattern.is_match(found))
            }
        }
    }

    pub(super) fn shown(&self) -> String {
        match self {
            ExpectedValue::Text(text) if text.is_empty() => "missing".to_owned(),
            ExpectedValue::Text(text) => format!("{text:?}"),
            ExpectedValue::Like(Like { matches }) => format!("matches {matches:?}"),
        }
    }
}

impl Expected {
    /// Returns the expectations that only a log record has, other than its line.
    pub(super) fn of_log(&self) -> [(&'static str, &Option<ExpectedValue>); 5] {
        let Expected { level, time, trace_id, span_id, records, .. } = self;
        [("level", level), ("time", time), ("trace_id", trace_id), ("span_id", span_id), ("records", records)]
    }

    fn wanted(&self) -> impl Iterator<Item = (String, &ExpectedValue)> {
        let one = |key: &str, wanted| (key.to_owned(), wanted);
        let texts = [("line", &self.line), ("name", &self.name)];
        let maps = [("attributes", &self.attributes), ("labels", &self.labels)];
        let texts =
            texts.into_iter().chain(self.of_log()).filter_map(move |(key, wanted)| Some(one(key, wanted.as_ref()?)));
        let below = |(key, map): (&'static str, _)| {
            Option::iter(map).flatten().map(move |(name, wanted)| (format!("{key}.{name}"), wanted))
        };
        texts.chain(maps.into_iter().flat_map(below))
    }
}

/// Returns the errors of all invalid cases.
pub(super) fn validation_errors(document: &TestFile, config: &Config) -> Vec<SemanticError> {
    let mut validator = CaseValidator { config, at: "tests".to_owned(), found: Vec::new() };
    if document.tests.is_empty() {
        validator.emit(
            "",
            "the file contains no tests",
            "add one: `- { name: ..., log: { line: ... }, expect: { ... } }`",
        );
    }
    for (at, case) in document.tests.iter().enumerate() {
        validator.at = format!("tests.{at}");
        validator.check_input(case);
        validator.check_expectations(case);
    }
    validator.found
}

struct CaseValidator<'a> {
    config: &'a Config,
    at: String,
    found: Vec<SemanticError>,
}

impl CaseValidator<'_> {
    fn emit(&mut self, key: &str, message: impl Into<String>, help: impl Into<String>) {
        let path = if key.is_empty() { self.at.clone() } else { format!("{}.{key}", self.at) };
        self.found.push(SemanticError { path, message: message.into(), help: help.into() });
    }

    fn check_input(&mut self, case: &Case) {
        let given = [case.log.is_some(), case.span.is_some(), case.target.is_some() || case.series.is_some()];
        if given.into_iter().filter(|given| *given).count() != 1 {
            let message = format!("test `{}` must have exactly one input", case.name);
            self.emit("", message, "set one of log, span, target and series; a series may also have a target");
        }
        if let Some(log) = &case.log {
            self.log(log);
        }
        if let Some(id) = case.span.as_ref().and_then(|span| span.trace_id.as_ref())
            && trace_id(id).is_none()
        {
            self.emit("span.trace_id", "invalid trace ID", "write 32 hexadecimal digits");
        }
        let scrape = self.config.scrape.clone().unwrap_or_default();
        let jobs: Vec<String> = scrape.jobs().map(|(section, name, _)| format!("{section}/{name}")).collect();
        match &case.scrape {
            None if case.target.is_some() => {
                self.emit("target", "the target has no scrape job", format!("add `scrape: {}`", one_of(&jobs)));
            }
            Some(_) if case.target.is_none() && case.series.is_none() => {
                self.emit("scrape", "`scrape` applies only to targets and series", "remove the line");
            }
            Some(name) => self.known("scrape", name, &jobs, "jobs in `scrape.static` and `scrape.files`"),
            None => {}
        }
        if let Some(name) = &case.send {
            match (case.signal(), &case.series) {
                (None, _) => self.emit("send", "`send` does not apply to targets", "remove the line"),
                (Some(signal), series) if series.is_none() || name.contains('/') => {
                    let of_signal = self.config.send.all().filter(|(_, to)| to.signals().contains(&signal));
                    let names: Vec<String> = of_signal.map(|(name, to)| format!("{}/{name}", to.kind())).collect();
                    self.known("send", name, &names, &format!("destinations of {signal}"));
                }
                _ => {
                    let names: Vec<String> = self.config.send.remote_write.keys().cloned().collect();
                    self.known("send", name, &names, "destinations in `send.remote_write`");
                }
            }
        }
    }

    fn log(&mut self, log: &Log) {
        if log.pod.is_some() && log.file.is_some() {
            self.emit("log.file", "`pod` and `file` are mutually exclusive", "remove `pod` or `file`");
        }
        if log.pod.as_ref().is_some_and(|pod| !pod.contains('/') || sample::file_of(pod).is_none()) {
            self.emit(
                "log.pod",
                "invalid container reference",
                "write NAMESPACE/POD/CONTAINER, such as shop/cart-0/web",
            );
        }
        if let Some(name) = &log.file {
            let files: Vec<String> = self.config.logs.iter().flat_map(|logs| logs.files.keys()).cloned().collect();
            self.known("log.file", name, &files, "entries in `logs.files`");
        }
        if log.pod.is_none() && log.file.is_none() {
            return;
        }
        if log.level.is_some() {
            self.emit("log.level", "the level of a container or file line is detected from its text", "remove `level`");
        }
        if !log.resource.is_empty() {
            self.emit("log.resource", "a container or file line has no resource", "move the values to `attributes`");
        }
    }

    fn known(&mut self, key: &str, name: &str, names: &[String], what: &str) {
        if !names.iter().any(|known| known == name) {
            let help = match nearest(name, names.iter().map(String::as_str)) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("{what}: {}", one_of(names)),
            };
            self.emit(key, format!("the configuration has no `{name}`"), help);
        }
    }

    fn check_expectations(&mut self, case: &Case) {
        let expected = &case.expect;
        let others = expected.wanted().next().is_some();
        match &expected.dropped {
            None if !others => {
                self.emit(
                    "expect",
                    "the test has no expectations",
                    "add the expected values, or write `dropped: true`",
                );
            }
            Some(stage) if stage == BY_NONE => {}
            Some(_) if others => self.emit(
                "expect.dropped",
                "a dropped record has no values to compare",
                "remove `dropped` or the other expectations",
            ),
            Some(stage) if stage != BY_ANY => self.stage(case, stage),
            _ => {}
        }
        let has_labels = case.target.is_some() || case.series.is_some();
        let applies = |key: &str| match key {
            "line" | "level" | "time" | "trace_id" | "span_id" | "records" => case.log.is_some(),
            "name" => case.span.is_some(),
            "labels" => has_labels,
            _ => !has_labels,
        };
        for (path, wanted) in expected.wanted() {
            let key = path.split('.').next().unwrap_or_default();
            if !applies(key) {
                let help = "a log has `line` and `attributes`, a span has `name` and `attributes`, and a target or \
                    series has `labels`";
                self.emit(&format!("expect.{path}"), format!("this input has no `{key}`"), help);
            }
            if let ExpectedValue::Like(Like { matches }) = wanted
                && let Err(why) = Pattern::new(matches, &mut Budget::default())
            {
                self.emit(
                    &format!("expect.{path}.matches"),
                    format!("this expression {why}"),
                    "write an RE2 expression",
                );
            }
        }
    }

    /// Rejects an unknown stage name, which would otherwise cause a misleading test failure.
    fn stage(&mut self, case: &Case, stage: &str) {
        let rules = [
            (RELABEL, case.target.is_some()),
            (METRIC_RELABEL, case.series.is_some() && case.scrape.is_some()),
            (WRITE_RELABEL, case.remote_write().is_some()),
            (WHERE, case.destination().is_some()),
            (HOLD_BACK, case.destination().is_some()),
        ];
        let rules = rules.into_iter().filter(|(_, given)| *given).map(|(name, _)| name.to_owned());
        let stages = self.config.process.iter().filter(|stage| case.passes(stage)).map(|stage| stage.name.clone());
        let names: Vec<String> = rules.chain(stages).collect();
        self.known("expect.dropped", stage, &names, "stages that apply to this input");
    }
}

impl Case {
    /// Returns `None` for a target.
    pub(super) fn signal(&self) -> Option<Signal> {
        let inputs = [
            (self.log.is_some(), Signal::Logs),
            (self.span.is_some(), Signal::Traces),
            (self.series.is_some(), Signal::Metrics),
        ];
        inputs.into_iter().find(|(is_given, _)| *is_given).map(|(_, signal)| signal)
    }

    /// Returns the destination whose `where` and `hold_back` apply.
    pub(super) fn destination(&self) -> Option<&str> {
        self.send.as_deref().filter(|name| name.contains('/'))
    }

    /// Returns the name of the destination whose `write_relabel` applies.
    pub(super) fn remote_write(&self) -> Option<&str> {
        let name = self.send.as_deref()?;
        if name.contains('/') { name.strip_prefix("remote_write/") } else { Some(name) }
    }

    /// Whether the record goes through this stage of `process`.
    pub(super) fn passes(&self, stage: &Stage) -> bool {
        self.signal().is_some_and(|signal| stage.signal.contains(signal))
    }
}

fn one_of(names: &[String]) -> String {
    if names.is_empty() { "(none)".to_owned() } else { names.join(", ") }
}

pub(super) fn trace_id(text: &str) -> Option<Vec<u8>> {
    model::hex::decode_to_array::<_, 16>(text).ok().map(Vec::from)
}
