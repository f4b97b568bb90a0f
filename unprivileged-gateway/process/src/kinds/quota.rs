//! The `quota` stage limits the bytes per second of each value of a field, such as each namespace.
//!
//! Each value has an excess: the bytes that it has sent above the rate, which decreases at that rate. Nothing happens
//! while the excess is below the burst. Above it, a sender is refused, or a share of its records is kept that falls to
//! zero at twice the burst. The share selects by hash and changes slowly, so most traces and series stay whole.
//!
//! Limitations: each gateway counts for itself, and begins again after a restart or a reload. Records without a value
//! have no quota, nor do new values while [`VALUES_MAX`] others have an excess.

use super::{StageKind, sample};
use crate::check::StageValidator;
use crate::field::Field;
use crate::lines::{LineEdit, LineView};
use crate::otlp::GroupPass;
use crate::series::{self, SeriesEdit, SeriesInfo};
use crate::{Pairs, Tally};
use model::edit::{EditError, FieldEdit};
use model::labels::LabelsBuilder;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

const VALUES_MAX: usize = 65_536;
const SECOND_NS: u64 = 1_000_000_000;
/// The fields that `per: service` tries in this order.
const SERVICE: [&str; 4] = ["service.name", "service_name", "app", "job"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaSettings {
    /// The field whose values have a quota each. Without one, all records share the quota.
    pub per: Option<String>,
    pub bytes_per_s: u64,
    pub burst_bytes: u64,
    /// Whether a sender is refused instead of sampled. The stage then drops nothing.
    pub refuses: bool,
}

#[derive(Debug)]
pub(super) struct Quota {
    name: Arc<str>,
    settings: QuotaSettings,
    fields: Vec<Field>,
    values: Mutex<Values>,
}

#[derive(Debug, Default)]
struct Values {
    by_hash: HashMap<u64, Excess>,
    swept_at: u64,
}

#[derive(Debug, Default)]
struct Excess {
    bytes: f64,
    /// The Unix time in nanoseconds at which `bytes` was true.
    at: u64,
    /// The receive time of the last request that was within the quota. All its records count, however many they are.
    admitted: u64,
}

impl Excess {
    fn after(&self, now: u64, bytes_per_s: f64) -> f64 {
        (self.bytes - Duration::from_nanos(now.saturating_sub(self.at)).as_secs_f64() * bytes_per_s).max(0.0)
    }
}

/// The size of a record, or of a series with its number of samples.
struct Amount {
    bytes: usize,
    records: u32,
}

impl Quota {
    pub(super) fn new(settings: &QuotaSettings, check: &mut StageValidator<'_>) -> Quota {
        for (key, bytes) in [("quota.rate", settings.bytes_per_s), ("quota.burst", settings.burst_bytes)] {
            if bytes == 0 {
                check.error(key, "is 0", "write a size such as 1MiB, or use a `drop` stage to allow nothing");
            }
        }
        let names = match settings.per.as_deref() {
            Some("service") => SERVICE.to_vec(),
            other => other.into_iter().collect(),
        };
        let fields = names.into_iter().filter_map(|name| check.field("quota.per", name)).collect();
        Quota { name: check.name().into(), settings: settings.clone(), fields, values: Mutex::default() }
    }

    /// Counts a record against its quota, and returns whether it is kept.
    fn keeps<'a, E>(
        &self,
        mut get: impl FnMut(&Field) -> Result<Cow<'a, [u8]>, E>,
        amount: Amount,
        hash: impl FnOnce() -> u64,
        tally: &mut Tally,
    ) -> Result<bool, E> {
        let sender = tally.sender_tenant.clone().filter(|_| self.settings.per.as_deref() == Some("tenant"));
        let mut value = Cow::Borrowed(sender.as_deref().unwrap_or_default().as_bytes());
        for field in &self.fields {
            if value.is_empty() {
                value = get(field)?;
            }
        }
        if value.is_empty() && !self.fields.is_empty() {
            return Ok(true);
        }
        let wait = self.charge(xxh3_64(&value), amount.bytes, hash, tally.now).err();
        match wait {
            Some(wait) => tally.exceed(&self.name, &value, amount.records, self.settings.refuses.then_some(wait)),
            None if self.settings.refuses => tally.admit(&self.name),
            None => {}
        }
        Ok(wait.is_none() || self.settings.refuses)
    }

    /// Adds the bytes to the excess of a value, or returns the time after which it is within its quota again.
    fn charge(&self, value: u64, bytes: usize, hash: impl FnOnce() -> u64, now: u64) -> Result<(), Duration> {
        let rate = self.settings.bytes_per_s as f64;
        let burst = self.settings.burst_bytes as f64;
        let Values { by_hash, swept_at } = &mut *self.values.lock();
        if by_hash.len() >= VALUES_MAX && !by_hash.contains_key(&value) {
            if now.abs_diff(*swept_at) < SECOND_NS {
                return Ok(());
            }
            *swept_at = now;
            by_hash.retain(|_, excess| excess.after(now, rate) > 0.0);
            return Ok(());
        }
        let excess = by_hash.entry(value).or_default();
        // Concurrent requests arrive slightly out of order. A larger step back means that the clock was set.
        let at = if now + SECOND_NS < excess.at { now } else { now.max(excess.at) };
        excess.bytes = excess.after(now, rate);
        excess.at = at;
        let is_admitted = if excess.bytes <= burst {
            true
        } else if self.settings.refuses {
            excess.admitted == now
        } else {
            (hash() as f64 / u64::MAX as f64) < 2.0 - excess.bytes / burst
        };
        if !is_admitted {
            return Err(Duration::from_secs_f64((excess.bytes - burst) / rate));
        }
        excess.bytes += bytes as f64;
        excess.admitted = now;
        Ok(())
    }
}

impl StageKind for Quota {
    fn can_drop(&self) -> bool {
        !self.settings.refuses
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.records_with_tally(&mut |record, tally| {
            let amount = Amount { bytes: record.content.len(), records: record.is_effective.into() };
            let is_kept = self.keeps(|field| record.get(field), amount, || record.hash(), tally)?;
            Ok(if is_kept { FieldEdit::Keep } else { FieldEdit::Drop })
        })
    }

    fn labels(&self, _: &[(String, String)]) -> Pairs {
        Pairs::new()
    }

    fn concerns(&self, _: &str) -> bool {
        false
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> LineEdit {
        let draft = &*line.draft;
        let labels = line.labels;
        let get = |field: &Field| Ok::<_, Infallible>(draft.get(labels, field).into());
        let amount = Amount { bytes: draft.record.text.len(), records: 1 };
        match self.keeps(get, amount, || sample::line_hash(draft), line.tally) {
            Ok(true) => LineEdit::Keep,
            Ok(false) => LineEdit::Drop,
        }
    }

    fn series(&self, labels: &mut LabelsBuilder, series: &mut SeriesInfo<'_>) -> SeriesEdit {
        let get = |field: &Field| Ok::<_, Infallible>(series::get(labels, field));
        let amount = Amount { bytes: series.encoded.len(), records: series::samples(series.encoded) };
        match self.keeps(get, amount, || sample::series_hash(labels), series.tally) {
            Ok(true) => SeriesEdit::Keep,
            Ok(false) => SeriesEdit::Drop,
        }
    }
}
