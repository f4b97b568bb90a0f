//! Compiles the parts of the stages `redact` and `delete` that stored records have not passed; see [`crate::hiding`].

use crate::marks::{HASHED, Marks};
use config::Config;
use model::signal::Signal;
use parking_lot::Mutex;
use process::{Hasher, Input, StagePipeline};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of pipelines that stay compiled.
const PIPELINES_MAX: usize = 16;

/// The stages of a configuration that hide something.
#[derive(Default)]
pub(crate) struct HidingStages {
    pub(crate) marks: Marks,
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
        let mut stages: Vec<_> = config.process.iter().cloned().zip(hashers).collect();
        stages.retain(|(stage, _)| !stage.fingerprints().is_empty());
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

        let mut stages = Vec::new();
        for (stage, hasher) in self.stages.iter().filter(|(stage, _)| stage.signal.contains(signal)) {
            let Some(missing) = stage.hiding_only(&mut |fingerprint| !passed.contains(&fingerprint)) else { continue };
            stages.extend(missing.compiled(if passed.contains(&HASHED) {
                keeping_hashes(hasher)
            } else {
                hasher.clone()
            }));
        }
        let pipeline = StagePipeline::new(&stages).map_err(|errors| errors[0].finding.why.clone())?;
        // A label that a stage changes stays a label, however many values it has.
        let pipeline = Arc::new(pipeline.with_input(key.2).with_label_values(u32::MAX));
        if pipelines.len() >= PIPELINES_MAX {
            pipelines.clear();
        }
        pipelines.insert(key, pipeline.clone());
        Ok(Some(pipeline))
    }
}

/// Returns a hasher that leaves a hash as it is, for a stage whose expression or `where` has been edited.
fn keeping_hashes(Hasher(hash): &Hasher) -> Hasher {
    let hash = hash.clone();
    Hasher(Arc::new(move |text| {
        let is_hash = text.len() == 16 && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let earlier = u64::from_str_radix(&String::from_utf8_lossy(text), 16).ok().filter(|_| is_hash);
        earlier.unwrap_or_else(|| hash(text))
    }))
}
