//! Collects the steps of one pipeline of logs, which `write` then adds to the graph.
//!
//! The old programs extract a field in one stage and use it in a later one, whereas `parse` does both. A use therefore
//! joins the parser of its field if no step in between could notice. Otherwise it becomes a `parse` of its own, at its
//! old position, whose source is the field. The errors are sentences for the report.

mod write;

use super::parser;
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::Sources;
use crate::features::log_sources::marks::{JOURNAL_JOB, MARKER};
use crate::features::tenants;
use crate::graph::{Action, Branch, Format, Parser, Role, SourceKind, TenantValue, Test, Tests, words};
use crate::names::{is_identifier, looks_secret};
use crate::source::Position;
use crate::unit;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The maximum number of parsers in a pipeline. A use of a field may be copied to each of them.
const PARSERS_MAX: usize = 100;

/// The range of `multiline.wait` in nanoseconds.
const WAIT_MIN: u64 = 100_000_000;
const WAIT_MAX: u64 = 60_000_000_000;

/// The names that have a fixed meaning in a condition.
const RESERVED: [&str; 3] = ["line", "level", "name"];

/// One place that a value may come from.
#[derive(Clone, Debug)]
pub(crate) struct ValueOrigin {
    /// The position of the parser among the steps, or `None` for a label or an attribute.
    pub(crate) parser: Option<usize>,
    pub(crate) path: String,
}

/// A value of the old pipeline. Of several origins, the last one that a record has prevails.
pub(crate) type Field = Vec<ValueOrigin>;

/// Returns the field that is a label or an attribute.
pub(crate) fn stored(name: &str) -> Field {
    vec![ValueOrigin { parser: None, path: name.to_owned() }]
}

/// A part of the old pipeline, as the report names it.
#[derive(Clone, Default)]
pub(crate) struct OldStage {
    pub(crate) at: Position,
    /// For example "the stage `json`".
    pub(crate) name: String,
    /// The advice in case it is not converted.
    pub(crate) fix: &'static str,
}

impl OldStage {
    pub(crate) fn lost(&self, conversion: &mut Conversion, part: SourceSection<'_>, why: &str) {
        conversion.lost(part, self.at, format!("{} was not converted: {why}", self.name), self.fix);
    }
}

enum Work {
    Parse(Parser),
    /// The settings of `multiline`.
    Join(Map),
    Act(Action),
    Tenant(TenantValue),
}

/// A step that may still be joined with others, or moved to the sources.
struct PendingStep {
    old: OldStage,
    chosen: Tests,
    work: Work,
}

impl PendingStep {
    fn parser(&self) -> Option<&Parser> {
        if let Work::Parse(parser) = &self.work { Some(parser) } else { None }
    }

    /// Returns whether it has a condition on the line, the label or the field of this name.
    fn tests(&self, name: &str) -> bool {
        let own: &[Test] = if let Work::Act(Action::Drop(tests)) = &self.work { tests } else { &[] };
        let is_tenant = matches!(&self.work, Work::Tenant(TenantValue::Label(label)) if label == name);
        is_tenant || self.chosen.iter().chain(own).any(|test| test.field == name)
    }

    /// Returns whether it may change the line, or the label or metadata of this name.
    fn changes(&self, name: &str) -> bool {
        match &self.work {
            Work::Parse(parser) => parser.changes(name),
            Work::Act(Action::Redact { field, .. } | Action::Set(field, _) | Action::Recase(field, _)) => field == name,
            Work::Act(Action::Delete(names)) => names.iter().any(|deleted| deleted == name),
            Work::Act(Action::Rename(old, new)) => old == name || new == name,
            Work::Act(Action::Keep(names)) => {
                !["line", "stream", JOURNAL_JOB, MARKER].contains(&name) && !names.iter().any(|kept| kept == name)
            }
            Work::Join(_) | Work::Act(_) | Work::Tenant(_) => false,
        }
    }

    /// Returns the conditions of `scope` that still select the pipeline's lines after this step.
    fn remaining(&self, scope: Tests) -> Result<Tests, String> {
        let (changed, rest): (Tests, Tests) = scope.into_iter().partition(|test| self.changes(&test.field));
        match changed.first().filter(|_| rest.is_empty()) {
            Some(Test { field, .. }) => {
                Err(format!("only `{field}` distinguishes its lines from others, and {} changes it", self.old.name))
            }
            None => Ok(rest),
        }
    }

    /// Returns whether the result would differ if the field at `path` got its role before this step.
    fn must_precede(&self, role: &Role, path: &str) -> bool {
        let reads = |name: Option<&str>| self.parser().is_some_and(|parser| parser.source.as_deref() == name);
        match role {
            Role::Line => self.tests("line") || self.changes("line") || reads(None),
            Role::Label(name) | Role::Metadata(name) => {
                self.changes(name) || name != path && (self.tests(name) || reads(Some(name)))
            }
            _ => self.parser().is_some_and(|parser| parser.rival(role).is_some()),
        }
    }
}

pub(crate) struct Pipeline {
    /// The prefix for the names of stages.
    stem: String,
    /// The sources whose lines arrive here.
    pub(crate) sources: Sources,
    /// Whether the sources have the key `parse`, and all their lines, and no others, arrive here unchanged.
    is_own: bool,
    /// The labels of the sources, which hide fields of the same name.
    labels: BTreeSet<String>,
    /// The conditions of the lines that reach the next step.
    pub(crate) chosen: Tests,
    /// The part of the old pipeline that the next step comes from.
    pub(crate) old: OldStage,
    /// The destinations after it, if they get no other lines. Its filters can become their `where`.
    pub(crate) branch: Option<Branch>,
    /// The stage that decodes the format of a container runtime.
    unwrap: Option<OldStage>,
    steps: Vec<PendingStep>,
    /// The metadata that exists only so that stages can refer to a field.
    aliases: BTreeSet<String>,
}

impl Pipeline {
    /// Whether the next step gets every line of every pod, and no other.
    pub(crate) fn reaches_exactly_the_pods(&self) -> bool {
        self.is_own && self.chosen.is_empty() && self.sources.has_pods() && self.sources.labelled.is_empty()
    }

    pub(crate) fn new(conversion: &Conversion, stem: String, sources: Sources, is_own: bool) -> Pipeline {
        let has_parse = ![SourceKind::Events, SourceKind::Push, SourceKind::Syslog, SourceKind::Kafka]
            .into_iter()
            .any(|kind| sources.has(kind));
        let is_own = is_own && has_parse && !sources.ids().is_empty();
        let labels = sources.labels(conversion);
        let old = OldStage::default();
        Pipeline {
            stem,
            sources,
            is_own,
            labels,
            chosen: Tests::new(),
            old,
            branch: None,
            unwrap: None,
            steps: Vec::new(),
            aliases: BTreeSet::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unwrap.is_none() && self.steps.is_empty()
    }

    pub(crate) fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Returns whether the pipeline belongs to sets of files alone.
    pub(crate) fn owns_files(&self) -> bool {
        self.is_own
            && !self.sources.has_pods()
            && self.sources.labelled.iter().all(|source| source.kind == SourceKind::Files)
    }

    /// Returns the names of the structured metadata that the steps so far set.
    pub(crate) fn metadata_names(&self) -> impl Iterator<Item = &str> {
        let roles = self.steps.iter().filter_map(PendingStep::parser).flat_map(|parser| &parser.roles);
        roles.filter_map(|(role, _)| if let Role::Metadata(name) = role { Some(name.as_str()) } else { None })
    }

    /// Returns a field of `tests` that one of the steps from `first` on changes before the last step tests it again.
    pub(crate) fn changed_between<'t>(&self, first: usize, tests: &'t Tests) -> Option<&'t str> {
        let (_, before) = self.steps[first..].split_last()?;
        tests.iter().map(|test| test.field.as_str()).find(|field| before.iter().any(|step| step.changes(field)))
    }

    fn push(&mut self, work: Work) {
        self.steps.push(PendingStep { old: self.old.clone(), chosen: self.chosen.clone(), work });
    }

    fn parser_mut(&mut self, at: Option<usize>) -> Option<&mut Parser> {
        if let Work::Parse(parser) = &mut self.steps[at?].work { Some(parser) } else { None }
    }

    pub(crate) fn act(&mut self, action: Action) {
        let last = self.steps.last_mut().filter(|last| last.chosen == self.chosen).map(|last| &mut last.work);
        match (last, action) {
            (Some(Work::Act(Action::Delete(names))), Action::Delete(more)) => names.extend(more),
            (_, action) => self.push(Work::Act(action)),
        }
    }

    /// Adds a metric of the lines that meet a further condition.
    pub(crate) fn measure(&mut self, test: Option<Test>, metric: Action) {
        let chosen = self.chosen.iter().cloned().chain(test).collect();
        self.steps.push(PendingStep { old: self.old.clone(), chosen, work: Work::Act(metric) });
    }

    /// Returns the labels that the old program's lines have after the steps so far, other than `job`.
    pub(crate) fn stream_labels(&self) -> BTreeSet<String> {
        let mut labels = self.labels.clone();
        labels.retain(|name| !["hostname", "container_runtime"].contains(&name.as_str()));
        for step in &self.steps {
            match &step.work {
                Work::Parse(parser) => labels.extend(parser.roles.iter().filter_map(|(role, _)| match role {
                    Role::Label(name) => Some(name.clone()),
                    _ => None,
                })),
                Work::Act(Action::Set(name, _)) => _ = labels.insert(name.clone()),
                Work::Act(Action::Delete(_) | Action::Keep(_)) => labels.retain(|name| !step.changes(name)),
                _ => {}
            }
        }
        labels.remove("job");
        labels
    }

    /// Chooses the tenant of the lines.
    pub(crate) fn tenant(&mut self, value: TenantValue) {
        self.push(Work::Tenant(value));
    }

    /// Gives the lines a constant label, on their sets of files if that has the same effect.
    pub(crate) fn set(&mut self, conversion: &mut Conversion, name: &str, value: Text) -> Result<(), String> {
        if name == tenants::LABEL {
            self.tenant(TenantValue::Name(value));
            return Ok(());
        }
        if looks_secret(name) {
            return Err(format!("`{name}` may be a secret and was not copied"));
        }
        let is_unnoticed = !self.steps.iter().any(|step| step.tests(name) || step.changes(name));
        if self.owns_files() && self.chosen.is_empty() && is_identifier(name) && is_unnoticed {
            for source in &self.sources.labelled {
                conversion.graph.sources.entry(source.clone()).set_label(name, Yaml::Text(value.clone()));
            }
            self.labels.insert(name.to_owned());
        } else {
            conversion.line_labels.insert(name.to_owned());
            self.act(Action::Set(name.to_owned(), value));
        }
        Ok(())
    }

    /// Decodes the format of a container runtime, as the gateway always does for pods.
    pub(crate) fn unwrap(&mut self) -> Result<(), String> {
        if !self.sources.has_wrapped() {
            // Beside pods or containers, the stage is meant for their lines.
            let is_done =
                self.sources.has_pods() || self.sources.has(SourceKind::Docker) || self.sources.labelled.is_empty();
            return is_done.then_some(()).ok_or("a container runtime's format is decoded only in files".into());
        }
        if !self.chosen.is_empty() || self.steps.iter().any(|step| step.changes("line")) {
            return Err("a container runtime's format can be decoded only for all lines of a set, at the start".into());
        }
        self.labels.insert("stream".to_owned());
        self.unwrap = Some(self.old.clone());
        Ok(())
    }

    /// Joins lines with these settings of `multiline`.
    pub(crate) fn join(
        &mut self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        mut settings: Map,
    ) -> Result<(), String> {
        let is_per_line = |test: &&Test| {
            ["line", "level", "stream"].contains(&test.field.as_str())
                || self.steps.iter().any(|step| step.changes(&test.field))
        };
        if let Some(test) = self.chosen.iter().find(is_per_line) {
            return Err(format!("the lines to join can be selected only by their file, not by `{}`", test.field));
        }
        if !self.sources.has_pods() && !self.sources.has(SourceKind::Files) && !self.sources.has(SourceKind::Docker) {
            return Err("only lines of files and pods can be joined".to_owned());
        }
        let mut before =
            self.steps.iter().filter(|step| step.chosen.iter().zip(&self.chosen).all(|(theirs, ours)| theirs == ours));
        let conflicts = |step: &&PendingStep| match &step.work {
            Work::Parse(parser) => parser.rival(&Role::Line).is_some(),
            work => matches!(work, Work::Join(_)),
        };
        if let Some(step) = before.find(conflicts) {
            return Err(format!("lines are joined once, as they are in the file, and not after {}", step.old.name));
        }
        if let Some(Yaml::Word(wait)) = settings.get("wait")
            && let Some(wait) = unit::nanoseconds(wait).filter(|wait| !(WAIT_MIN..=WAIT_MAX).contains(wait))
        {
            let wait = unit::print(wait.clamp(WAIT_MIN, WAIT_MAX));
            conversion.changed(part, format!("a record waits {wait} for its next line, which is the limit"), "");
            settings.put("wait", Yaml::Word(wait));
        }
        self.push(Work::Join(settings));
        Ok(())
    }

    /// Adds a parser of the line or of `source`, and returns its position.
    pub(crate) fn parse(&mut self, format: Format, source: Option<&Field>) -> Result<usize, String> {
        if self.steps.iter().filter_map(PendingStep::parser).count() == PARSERS_MAX {
            return Err(format!("the pipeline has more than {PARSERS_MAX} parsers"));
        }
        let source = source.map(|field| self.name_of(field)).transpose()?;
        self.push(Work::Parse(Parser::new(format, source)));
        Ok(self.steps.len() - 1)
    }

    /// Makes every field of a parser metadata.
    pub(crate) fn store_all(&mut self, parser: usize) {
        if let Some(parser) = self.parser_mut(Some(parser)) {
            parser.stores_all = true;
        }
    }

    /// Gives a field a role from this point on.
    pub(crate) fn assign(&mut self, field: &Field, role: &Role) -> Result<(), String> {
        let first = field.first().ok_or("it has no field")?;
        let barrier = self.steps.iter().rposition(|step| step.must_precede(role, &first.path));
        let fits = |ValueOrigin { parser, path }: &ValueOrigin| {
            parser.filter(|at| barrier.is_none_or(|barrier| barrier <= *at)).is_some_and(|at| {
                let step = &self.steps[at];
                step.chosen.starts_with(&self.chosen) && step.parser().is_some_and(|parser| parser.accepts(role, path))
            })
        };
        let origins = if field.iter().all(fits) {
            field.clone()
        } else {
            let mut path = first.path.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            if !is_identifier(&path) {
                path.insert(0, '_');
            }
            vec![ValueOrigin {
                parser: Some(self.parse(Format::Regex(format!("(?s)(?P<{path}>.+)")), Some(field))?),
                path,
            }]
        };
        for ValueOrigin { parser, path } in &origins {
            if let Some(parser) = self.parser_mut(*parser) {
                parser.assign(role, path);
            }
        }
        Ok(())
    }

    /// Returns the name by which a later stage refers to a field.
    fn name_of(&mut self, field: &Field) -> Result<String, String> {
        let name = field.first().map(|origin| origin.path.clone()).ok_or("it has no field")?;
        if let Some(other) = field.iter().find(|origin| origin.path != name) {
            return Err(format!("its value is either the field `{name}` or the field `{}`", other.path));
        }
        let is_reserved = RESERVED.contains(&name.as_str());
        let own_label = (Role::Label(name.clone()), name.clone());
        let mut parsers = field.iter().filter_map(|origin| self.steps[origin.parser?].parser());
        let is_hidden = is_reserved && parsers.clone().next().is_some();
        let may_be_hidden = parsers.any(|parser| !parser.roles.contains(&own_label));
        let is_label = may_be_hidden && self.labels.contains(&name);
        // The labels of a push are the sender's choice.
        let may_be_label = is_label || may_be_hidden && self.sources.has(SourceKind::Push) && is_identifier(&name);
        if let Some(alias) = (is_hidden || may_be_label).then(|| self.alias(field)).flatten() {
            // The old programs begin their extracted values with the labels.
            if may_be_label {
                self.act(Action::Default(alias.clone(), name));
            }
            return Ok(alias);
        }
        if is_hidden || is_label {
            return Err(format!("in `process`, `{name}` does not mean the field of that name"));
        }
        for origin in field {
            if let Some(parser) = self.parser_mut(origin.parser) {
                parser.is_read = true;
            }
        }
        Ok(name)
    }

    /// Stores a field as metadata under a name that has no other meaning, until the last step. Returns that name.
    fn alias(&mut self, field: &Field) -> Option<String> {
        let name = format!("bulkhead_{}", field.first()?.path.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        let role = Role::Metadata(name.clone());
        let is_removed = |step: &PendingStep| step.parser().is_none() && step.changes(&name);
        let fits = |ValueOrigin { parser, path }: &ValueOrigin| {
            let steps = &self.steps[(*parser)?..];
            Some(steps[0].parser()?.accepts(&role, path) && !steps.iter().any(is_removed))
        };
        field.iter().all(|origin| fits(origin) == Some(true)).then_some(())?;
        for ValueOrigin { parser, path } in field {
            self.parser_mut(*parser)?.assign(&role, path);
        }
        self.aliases.insert(name.clone());
        Some(name)
    }

    /// Returns the fields that the steps so far have made the label of this name.
    fn origins_of_label(&self, name: &str) -> Field {
        let origin = |(at, step): (usize, &PendingStep)| {
            let parser = step.parser()?;
            let (_, path) = &parser.roles[parser.rival(&Role::Label(name.to_owned()))?];
            Some(ValueOrigin { parser: Some(at), path: path.clone() })
        };
        self.steps.iter().enumerate().filter_map(origin).collect()
    }

    /// Returns a condition on a field. `test` has the expression, and its own field is ignored.
    pub(crate) fn test(
        &mut self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        field: &Field,
        test: Test,
    ) -> Result<Test, String> {
        if field.iter().any(|origin| origin.path != "level") {
            return Ok(Test { field: self.name_of(field)?, ..test });
        }
        let regex = match of_levels(&test.regex) {
            Ok(regex) => regex,
            // The gateway has no such level, so the condition tests the text of the field.
            Err(why) => {
                let is_label = field.iter().all(|origin| origin.parser.is_none());
                let is_edited = self.steps.iter().any(|step| step.parser().is_none() && step.changes("level"));
                let field = if is_label && !is_edited { self.origins_of_label("level") } else { field.clone() };
                return Ok(Test { field: self.alias(&field).ok_or(why)?, ..test });
            }
        };
        if field.iter().all(|origin| origin.parser.is_some()) {
            self.assign(field, &Role::Level)?;
        }
        let what = "`level` is the level that the gateway detects in a line, in its own spelling such as `warn`";
        conversion.changed(part, what, "check that it detects the same levels");
        Ok(Test { field: "level".to_owned(), regex, ..test })
    }
}

/// Rewrites an expression for a level as the lines spell it, to one for the gateway's spelling.
fn of_levels(regex: &str) -> Result<String, String> {
    let core = regex.trim_start_matches(".*").trim_end_matches(".*");
    match words(core).filter(|_| !core.is_empty()) {
        Some(words) => {
            let level = |word: &String| parser::level(word).ok_or(format!("the gateway has no level `{word}`"));
            let levels: BTreeSet<&str> = words.iter().map(level).collect::<Result<_, _>>()?;
            Ok(Vec::from_iter(levels).join("|"))
        }
        None if regex.contains(char::is_uppercase) => Ok(format!("(?i){regex}")),
        None => Ok(regex.to_owned()),
    }
}
