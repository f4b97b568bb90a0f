//! The `sample` stage keeps a fraction of the records. It selects by hash, so all nodes and retries agree.

use super::{Effect, StageKind};
use crate::check::StageValidator;
use crate::lines::{Draft, LineView};
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use model::edit::{EditError, FieldEdit};
use model::labels::{LabelsBuilder, NAME};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Keeps records whose hash is below this value.
#[derive(Debug)]
pub(super) struct Sample(u64);

impl Sample {
    pub(super) fn new(share: f64, check: &mut StageValidator<'_>) -> Sample {
        if !(0.0..=1.0).contains(&share) {
            check.error("sample", "is out of range", "write a percentage from 0% to 100%");
        }
        Sample(if share >= 1.0 { u64::MAX } else { (share * u64::MAX as f64) as u64 })
    }
}

impl StageKind for Sample {
    fn can_drop(&self) -> bool {
        true
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.records(&mut |record, _| Ok(if record.hash() < self.0 { FieldEdit::Keep } else { FieldEdit::Drop }))
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        Effect::keeping(line_hash(line.draft) < self.0)
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        Effect::keeping(series_hash(series.series.labels) < self.0)
    }
}

pub(super) fn line_hash(draft: &Draft<'_>) -> u64 {
    xxh3_64_with_seed(&draft.record.text, draft.offset)
}

/// The series of one histogram or summary have the same hash.
pub(super) fn series_hash(labels: &LabelsBuilder) -> u64 {
    let mut text = Vec::new();
    for (name, value) in labels.iter().filter(|(name, _)| !["le", "quantile"].contains(name)) {
        let value = if name == NAME { family_of(value) } else { value };
        text.extend([name.as_bytes(), &[0xff], value.as_bytes(), &[0xff]].into_iter().flatten());
    }
    xxh3_64(&text)
}

fn family_of(name: &str) -> &str {
    let suffixes = ["_bucket", "_sum", "_count", "_gsum", "_gcount", "_created"];
    suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}
