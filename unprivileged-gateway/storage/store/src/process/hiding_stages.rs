//! Compiles the parts of the stages `redact` and `delete` that stored records have not passed; see [`crate::hiding`].

use crate::marks::{HASHED, Marks};
use config::Config;
use model::signal::Signal;
use parking_lot::Mutex;
use process::{Action, Hasher, Input, Selector, Stage, StagePipeline};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of pipelines that stay compiled.
const PIPELINES_MAX: usize = 16;

/// The stages of a configuration that hide something.
#[derive(Default)]
pub(crate) struct HidingStages {
    pub(crate) marks: Marks,
    /// All stages of the configuration.
    stages: Vec<(config::Stage, Hasher)>,
    /// Whether a stage or a journal has a parser.
    has_parser: bool,
    pipelines: Mutex<BTreeMap<RecordsKey, Arc<StagePipeline>>>,
}

/// The signal, the mark and the form of the records that one pipeline is for.
type RecordsKey = (Signal, Vec<u32>, Input);

impl HidingStages {
    /// `hashers` has one item for each stage of the configuration.
    pub(crate) fn new(config: &Config, hashers: Vec<Hasher>) -> HidingStages {
        let stages = config.process.iter().cloned().zip(hashers).collect();
        let parses_journal =
            |logs: &config::Logs| logs.journal_sources().any(|it| logs.journal_parser(it.settings).is_some());
        let has_parser =
            config.process.iter().any(|stage| stage.parse.is_some()) || config.logs.iter().any(parses_journal);
        HidingStages { marks: Marks::new(config), stages, has_parser, pipelines: Mutex::default() }
    }

    /// Returns the stages that records with the mark `passed` still need, if there are any.
    pub(crate) fn missing(
        &self,
        signal: Signal,
        passed: &[u32],
        is_request: bool,
    ) -> Result<Option<Arc<StagePipeline>>, String> {
        if self.marks.of(signal).iter().all(|fingerprint| *fingerprint == HASHED || passed.contains(fingerprint)) {
            return Ok(None);
        }
        let of_frame = if self.has_parser && signal == Signal::Logs { Input::Parsed } else { Input::Whole };
        let key = (signal, passed.to_vec(), if is_request { Input::Sent } else { of_frame });
        let mut pipelines = self.pipelines.lock();
        if let Some(pipeline) = pipelines.get(&key) {
            return Ok(Some(pipeline.clone()));
        }

        let stages = self.compile_missing(signal, passed);
        let pipeline = StagePipeline::new(&stages).map_err(|errors| errors[0].finding.why.clone())?;
        // A label that a stage changes stays a label, however many values it has.
        let pipeline = Arc::new(pipeline.with_input(key.2).with_label_values(u32::MAX));
        if pipelines.len() >= PIPELINES_MAX {
            pipelines.clear();
        }
        pipelines.insert(key, pipeline.clone());
        Ok(Some(pipeline))
    }

    fn compile_missing(&self, signal: Signal, passed: &[u32]) -> Vec<Stage> {
        // While the stage that has hashed a value exists, a new one would hash that hash on receipt too.
        let is_replaced = |fingerprint| !self.marks.of(signal).contains(fingerprint);
        let keeps_hashes = passed.contains(&HASHED) && passed.iter().any(is_replaced);
        let all = || self.stages.iter().filter(|(stage, _)| stage.signal.contains(signal));
        let others = Vec::from_iter(all().flat_map(|(stage, hasher)| stage.compiled(hasher.clone())));

        // `line` gives every record new labels.
        let has_line = all().any(|(stage, _)| stage.line.is_some());

        let mut stages = Vec::new();
        for (stage, hasher) in all() {
            if stage.parse.is_some() {
                // It selects nothing, but tells the later stages which fields it has copied.
                let idle = |stage| Stage { selector: Selector::Any(Vec::new()), ..stage };
                stages.extend(stage.compiled(hasher.clone()).into_iter().map(idle));
            }
            let Some(missing) = stage.hiding_only(&mut |fingerprint| !passed.contains(&fingerprint)) else { continue };
            for mut compiled in missing.compiled(if keeps_hashes { keeping_hashes(hasher) } else { hasher.clone() }) {
                allow_missing(&mut compiled.selector, &|name| {
                    has_line || others.iter().any(|other| other.name != stage.name && may_change(&other.action, name))
                });
                stages.push(compiled);
            }
        }
        stages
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
        Selector::Field { key, name, .. } if name != "source" && name != "line" && is_changed(name) => {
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

/// Returns a hasher that leaves a hash as it is, for a stage whose expression or `where` has been edited. Sixteen
/// digits are more likely the number of a card.
fn keeping_hashes(Hasher(hash): &Hasher) -> Hasher {
    let hash = hash.clone();
    Hasher(Arc::new(move |text| {
        let is_hash = text.len() == 16 && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let is_hash = is_hash && !text.iter().all(u8::is_ascii_digit);
        let earlier = u64::from_str_radix(&String::from_utf8_lossy(text), 16).ok().filter(|_| is_hash);
        earlier.unwrap_or_else(|| hash(text))
    }))
}
