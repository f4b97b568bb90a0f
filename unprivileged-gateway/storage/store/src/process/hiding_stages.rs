//! Compiles the parts of the stages `redact` and `delete` that stored records have not passed; see [`crate::hiding`].

use super::StagesError;
use crate::frame_codec::DecodedFrame;
use crate::marks::Marks;
use config::{Config, Routing};
use logs::chunk::FileLabels;
use logs::parse::Settings;
use model::signal::Signal;
use parking_lot::Mutex;
use process::{Action, Hasher, Input, NamePattern, Selector, Stage, StagePipeline, StageSignal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wal::DestinationId;

/// The maximum number of pipelines that stay compiled.
const PIPELINES_MAX: usize = 16;
/// No stage can remove these fields.
const LASTING_FIELDS: [&str; 3] = ["source", "sender_tenant", "line"];

/// The labels that backends get for attributes, besides the [`model::aliases::ALIASES`].
const IDENTIFYING_LABELS: [(&str, &str); 3] =
    [("job", "service.name"), ("job", "service.namespace"), ("instance", "service.instance.id")];

/// The stages of a configuration that hide something.
#[derive(Default)]
pub(crate) struct HidingStages {
    pub(crate) marks: Marks,
    /// The fingerprints whose stage tests the label of `receive.edge.name_label`, which records lack on their edge.
    pub(crate) of_edge_name: Vec<u32>,
    /// The destinations that have a route, if any stage hides something.
    pub(crate) routes: Vec<(DestinationId, Routing)>,
    pub(crate) files: Arc<FileLabels>,
    /// All stages of the configuration.
    stages: Vec<(config::Stage, Hasher)>,
    /// The parser of each journal, by the value of `source`.
    journal_parsers: BTreeMap<String, Settings>,
    pipelines: Mutex<BTreeMap<Records, Arc<StagePipeline>>>,
}

/// The records that one pipeline is for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Records {
    signal: Signal,
    passed: Vec<u32>,
    input: Input,
    /// Their `source`, if that is a journal with a parser.
    journal: Option<String>,
}

type Missing = Result<Option<Arc<StagePipeline>>, StagesError>;

impl HidingStages {
    /// `hashers` has one item for each stage of the configuration.
    pub(crate) fn new(config: &Config, hashers: Vec<Hasher>) -> HidingStages {
        let marks = Marks::new(config);
        if marks.is_empty() {
            return HidingStages::default();
        }

        let stages: Vec<_> = config.process.iter().cloned().zip(hashers).collect();
        let name_label = config.receive.edge.as_ref().and_then(|edge| edge.name_label.as_deref());
        let tests_name = |(stage, hasher): &&(config::Stage, Hasher)| {
            name_label.is_some_and(|label| reads_label(&stage.compiled(hasher.clone()), label))
        };
        let routings = config.send.all().map(|(name, to)| (DestinationId::new(to.kind().name(), name), to.routing()));
        HidingStages {
            marks,
            of_edge_name: stages.iter().filter(tests_name).flat_map(|(stage, _)| stage.fingerprints()).collect(),
            routes: routings.filter(|(_, routing)| routing.route().is_some()).collect(),
            files: crate::reader::file_lines::labels(config),
            stages,
            journal_parsers: journal_parsers(config),
            pipelines: Mutex::default(),
        }
    }

    /// Returns the stages that a frame with the mark `passed` still needs, if there are any.
    pub(crate) fn for_frame(&self, signal: Signal, passed: &[u32], frame: &DecodedFrame) -> Missing {
        let source = frame.intake_meta.source_name(frame.kind);
        let journal = self.journal_parsers.contains_key(&*source).then(|| source.into_owned());
        self.missing(Records { signal, passed: passed.to_vec(), input: Input::Stored, journal })
    }

    /// Returns the same for a request to a backend.
    pub(crate) fn for_request(&self, signal: Signal, passed: &[u32]) -> Missing {
        self.missing(Records { signal, passed: passed.to_vec(), input: Input::Sent, journal: None })
    }

    fn missing(&self, records: Records) -> Missing {
        if self.marks.are_passed(records.signal, &records.passed) {
            return Ok(None);
        }
        let mut pipelines = self.pipelines.lock();
        if let Some(pipeline) = pipelines.get(&records) {
            return Ok(Some(pipeline.clone()));
        }

        let pipeline = super::compile_stages(&self.compile_missing(&records), Default::default())?;
        // A label that a stage changes stays a label, however many values it has.
        let pipeline = Arc::new(pipeline.with_input(records.input).with_label_values(u32::MAX));
        if pipelines.len() >= PIPELINES_MAX {
            pipelines.clear();
        }
        pipelines.insert(records, pipeline.clone());
        Ok(Some(pipeline))
    }

    fn compile_missing(&self, records: &Records) -> Vec<Stage> {
        let all = || self.stages.iter().filter(|(stage, _)| stage.signal.contains(records.signal));
        let others = Vec::from_iter(all().flat_map(|(stage, hasher)| stage.compiled(hasher.clone())));
        // `line` gives every record new labels.
        let has_line = all().any(|(stage, _)| stage.line.is_some());

        let mut stages = Vec::new();
        if let Some(journal) = &records.journal {
            let parser = Action::Parse(Box::new(self.journal_parsers[journal].clone()));
            stages.push(Stage::new(format!("logs.{journal}.parse"), StageSignal::Logs, parser));
        }
        for (stage, hasher) in all() {
            // A parser lets the later stages test its fields, and tells them which it has copied.
            let needed = match stage.parse {
                Some(_) => Some(stage.clone()),
                None => stage.hiding_only(&mut |fingerprint| !records.passed.contains(&fingerprint)),
            };
            for mut compiled in needed.into_iter().flat_map(|needed| needed.compiled(hasher.clone())) {
                allow_missing(&mut compiled.selector, &|name| {
                    has_line || others.iter().any(|other| other.name != stage.name && may_change(&other.action, name))
                });
                if replaces_line(&compiled.action) && may_test_line(&compiled.selector) {
                    compiled.selector = Selector::default();
                }
                if records.input == Input::Sent {
                    add_converted_names(&mut compiled.action);
                }
                stages.push(compiled);
            }
        }
        stages
    }
}

/// Lets an action also hide its fields under the names that they have in a request to a backend.
fn add_converted_names(action: &mut Action) {
    match action {
        Action::Delete(names) => *names = names.iter().flat_map(|name| converted_names(name)).collect(),
        Action::Redact(secrets, _) => {
            for (name, secret) in std::mem::take(secrets) {
                secrets.extend(converted_names(&name).into_iter().map(|name| (name, secret.clone())));
            }
        }
        _ => {}
    }
}

/// Returns a name or a pattern, and its forms as a label.
fn converted_names(name: &str) -> BTreeSet<String> {
    let pattern = NamePattern::new(name);
    let labels = model::aliases::ALIASES.into_iter().chain(IDENTIFYING_LABELS);
    let labels = labels.filter(|(_, attribute)| pattern.matches(attribute.as_bytes())).map(|(label, _)| label.into());
    labels.chain([name.to_owned(), name.replace(|c: char| c.is_ascii_punctuation() && c != '*', "_")]).collect()
}

fn journal_parsers(config: &Config) -> BTreeMap<String, Settings> {
    let mut parsers = BTreeMap::new();
    let Some(logs) = &config.logs else { return parsers };
    for source in logs.journal_sources() {
        let name = if source.name.is_some() { source.stored_name() } else { "journal".to_owned() };
        if let Some(settings) = logs.journal_parser(source.settings) {
            parsers.insert(name, Settings { multiline: None, ..settings });
        }
    }
    parsers
}

fn reads_label(stages: &[Stage], label: &str) -> bool {
    let Ok(pipeline) = StagePipeline::new(stages) else { return true };
    stages.iter().any(|stage| pipeline.reads_key(stage.signal, &|key| model::aliases::is_same(key, label)))
}

fn replaces_line(action: &Action) -> bool {
    matches!(action, Action::Parse(settings) if settings.line.is_some())
}

fn may_test_line(selector: &Selector) -> bool {
    match selector {
        Selector::All(parts) | Selector::Any(parts) => parts.iter().any(may_test_line),
        Selector::Not(part) => may_test_line(part),
        Selector::Field { name, .. } => name == "line",
        Selector::Ottl { .. } | Selector::Text { .. } => true,
    }
}

/// Lets a test of a label also hold for a record without that label, if another stage may have removed it, or was not
/// yet there to write it.
fn allow_missing(selector: &mut Selector, is_changed: &dyn Fn(&str) -> bool) {
    match selector {
        Selector::All(parts) | Selector::Any(parts) => {
            for part in parts {
                allow_missing(part, is_changed);
            }
        }
        Selector::Field { key, name, .. } if !LASTING_FIELDS.contains(&name.as_str()) && is_changed(name) => {
            let is_missing = Selector::Field { key: key.clone(), name: name.clone(), test: "".into() };
            *selector = Selector::Any(vec![selector.clone(), is_missing]);
        }
        Selector::Field { .. } | Selector::Not(_) | Selector::Ottl { .. } | Selector::Text { .. } => {}
    }
}

fn may_change(action: &Action, label: &str) -> bool {
    let is_label = |name: &String| model::aliases::is_same(name, label);
    match action {
        Action::Set(pairs) => pairs.iter().any(|(name, _)| is_label(name)),
        Action::Rename(pairs) => pairs.iter().any(|(old, new)| is_label(old) || is_label(new)),
        Action::Delete(names) => names.iter().any(is_label),
        Action::Relabel(rules) => rules.iter().any(|rule| is_label(&rule.target_label) || rule.target_label.is_empty()),
        Action::Transform(_) => true,
        Action::Parse(_) | Action::Redact(..) | Action::Drop(_) | Action::Sample(_) => false,
        Action::Quota(_) | Action::Metric(_) | Action::Sum(_) => false,
    }
}
