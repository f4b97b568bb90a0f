//! Applies `labels` and `relabel` to the labels of a pushed stream, and caches the result by their text.

use logs::level;
use model::envelope::LABELS_BYTES_MAX;
use model::labels::LabelsBuilder;
use parking_lot::Mutex;
use process::Pairs;
use process::source_labels::SourceLabels;
use std::collections::HashMap;
use std::sync::Arc;

/// The cache is emptied when it has reached this size.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// An upper bound of what a frame needs for a label beyond its name and value.
const STORED_LABEL_BYTES: usize = 16;
/// The estimated memory of a label beyond its name and value.
const LABEL_OVERHEAD_BYTES: usize = 80;
const STREAM_OVERHEAD_BYTES: usize = 128;
/// The labels and metadata that name the level of an entry, in order of preference.
pub(super) const LEVEL_NAMES: [&str; 2] = ["level", "severity"];

/// The labels with which the entries of a stream are stored.
pub(super) struct StreamLabels {
    /// This is `None` if a rule drops the stream.
    pub(super) pairs: Option<Pairs>,
    pub(super) level: Option<&'static str>,
    /// The estimated memory of this value.
    pub(super) bytes: usize,
}

pub(super) enum LabelError {
    /// The text describes the error.
    Invalid(String),
    TooLarge,
}

pub(super) struct LabelCache {
    settings: SourceLabels,
    cached: Mutex<Cached>,
}

#[derive(Default)]
struct Cached {
    by_text: HashMap<Box<[u8]>, Arc<StreamLabels>>,
    bytes: usize,
}

impl LabelCache {
    pub(super) fn new(settings: SourceLabels) -> LabelCache {
        LabelCache { settings, cached: Mutex::default() }
    }

    /// Returns the labels of the stream that the sender describes with `text`. `parse` reads that text.
    pub(super) fn get(
        &self,
        text: &[u8],
        parse: impl FnOnce() -> Result<LabelsBuilder, String>,
    ) -> Result<Arc<StreamLabels>, LabelError> {
        if text.len() > LABELS_BYTES_MAX {
            return Err(LabelError::TooLarge);
        }
        if let Some(labels) = self.cached.lock().by_text.get(text) {
            return Ok(labels.clone());
        }
        let labels = Arc::new(self.apply_settings(parse().map_err(LabelError::Invalid)?)?);
        let mut cached = self.cached.lock();
        if cached.bytes >= CACHE_BYTES_MAX {
            *cached = Cached::default();
        }
        cached.bytes += text.len() + labels.bytes;
        cached.by_text.insert(text.into(), labels.clone());
        Ok(labels)
    }

    fn apply_settings(&self, mut labels: LabelsBuilder) -> Result<StreamLabels, LabelError> {
        for (name, value) in &self.settings.fixed {
            labels.set(name, value);
        }
        if !self.settings.rules.apply(&mut labels) {
            return Ok(StreamLabels { pairs: None, level: None, bytes: STREAM_OVERHEAD_BYTES });
        }
        // Such names are internal to Loki and its clients. One of them, `__tenant_id__`, would choose a tenant.
        labels.retain(|name| !name.starts_with("__"));
        let text_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
        if text_bytes + labels.len() * STORED_LABEL_BYTES > LABELS_BYTES_MAX {
            return Err(LabelError::TooLarge);
        }
        Ok(StreamLabels {
            level: LEVEL_NAMES.iter().find_map(|name| level::of_value(labels.get(name).as_bytes())),
            pairs: Some(labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()),
            bytes: STREAM_OVERHEAD_BYTES + text_bytes + labels.len() * LABEL_OVERHEAD_BYTES,
        })
    }
}
