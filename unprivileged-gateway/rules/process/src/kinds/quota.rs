//! The `quota` stage limits the bytes per second of each value of a field, such as each namespace.
//!
//! Each value has an excess: the bytes that it has sent above the rate, which decreases at that rate. Nothing happens
//! while the excess is below the burst. Above it, a sender is refused, or a share of its records is kept that falls to
//! zero at twice the burst. The share selects by hash and changes slowly, so most traces and series stay whole.
//!
//! Limitations: each gateway counts for itself, and begins again after a restart or a reload. Records without a value
//! have no quota, nor do new values while [`VALUES_MAX`] others have an excess.

use super::{Effect, StageKind, sample};
use crate::Rule;
use crate::check::StageValidator;
use crate::forms::FrameFields;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::{self, SeriesView};
use crate::tally::RuleTally;
use expression::Reads;
use expression::{Arena, Draft, Name, Record};
use model::edit::{EditError, FieldEdit};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

const VALUES_MAX: usize = 65_536;
const SECOND_NS: u64 = 1_000_000_000;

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
    settings: QuotaSettings,
    /// The first of these that has a value identifies the sender.
    names: Vec<Name>,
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
    admitted_at: u64,
}

impl Excess {
    fn bytes_at(&self, now: u64, bytes_per_s: f64) -> f64 {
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
        let signal = check.signal().signal();
        let names = match settings.per.as_deref() {
            Some("service") => vec![Name::service(signal)],
            Some("tenant") => ["sender_tenant", "tenant"].iter().filter_map(|name| Name::new(name, signal)).collect(),
            other => other.and_then(|name| check.compiler.name("quota.per", name)).into_iter().collect(),
        };
        let names = names.into_iter().map(Name::preferring_source).collect();
        Quota { settings: settings.clone(), names, values: Mutex::default() }
    }

    /// Counts a record against its quota, and returns whether it is kept.
    /// `hash` returns its sampling hash, which is needed only above the burst.
    fn keeps(
        &self,
        record: &dyn Record,
        amount: Amount,
        hash: impl FnOnce() -> u64,
        tally: &mut RuleTally<'_>,
    ) -> bool {
        let arena = Arena::default();
        let draft = Draft::new(record, &arena);
        let mut values = self.names.iter().filter_map(|name| name.get(&draft).ok()?.to_text(&arena).ok());
        let value = values.find(|value| !value.is_empty()).unwrap_or_default();
        if value.is_empty() && !self.names.is_empty() {
            return true;
        }

        let name = &tally.rule.name;
        let charged = self.charge(xxh3_64(value), amount.bytes, hash, tally.all.now);
        let Err(wait) = charged else {
            if self.settings.refuses {
                tally.all.note_within_quota(name);
            }
            return true;
        };

        let shown = self.redacted(value, tally.rule);
        let retry_after = if self.settings.refuses { Some(wait) } else { None };
        tally.all.count_exceeded(name, shown.as_bytes(), amount.records, retry_after);

        // A quota that refuses keeps every record. `Tally::refusing` later decides about the whole request.
        self.settings.refuses
    }

    /// Returns a value as the later `redact` stages would leave it, because the status and the metrics show it.
    fn redacted(&self, value: &[u8], rule: &Rule) -> String {
        let name = self.names.last().map_or("", Name::text);
        let mut value = String::from_utf8_lossy(value).into_owned();

        for redaction in &rule.later_redactions {
            let changed = redaction.kind.labels(&[(name.to_owned(), value.clone())], FrameFields::default()).pop();
            value = changed.map_or(value, |(_, new)| new);
        }
        value
    }

    /// Adds the bytes to the excess of a value, or returns the time after which it is within its quota again.
    fn charge(&self, value: u64, bytes: usize, hash: impl FnOnce() -> u64, now: u64) -> Result<(), Duration> {
        let rate = self.settings.bytes_per_s as f64;
        let burst = self.settings.burst_bytes as f64;
        let Values { by_hash, swept_at } = &mut *self.values.lock();
        if by_hash.len() >= VALUES_MAX && !by_hash.contains_key(&value) {
            // The table is full, so this value has no quota. Make room for later ones, at most once per second.
            if now.abs_diff(*swept_at) >= SECOND_NS {
                *swept_at = now;
                by_hash.retain(|_, excess| excess.bytes_at(now, rate) > 0.0);
            }
            return Ok(());
        }

        let excess = by_hash.entry(value).or_default();
        // Concurrent requests arrive slightly out of order. A larger step back means that the clock was set.
        let at = if now + SECOND_NS < excess.at { now } else { now.max(excess.at) };
        excess.bytes = excess.bytes_at(now, rate);
        excess.at = at;

        let is_admitted = if excess.bytes <= burst {
            true
        } else if self.settings.refuses {
            // The records of a request share their receive time, so the rest of an admitted request passes.
            excess.admitted_at == now
        } else {
            // With a burst of 4 MiB, an excess of 5 MiB keeps 75 % of the records, and one of 8 MiB keeps none.
            let kept_share = 2.0 - excess.bytes / burst;
            (hash() as f64 / u64::MAX as f64) < kept_share
        };
        if !is_admitted {
            return Err(Duration::from_secs_f64((excess.bytes - burst) / rate));
        }
        excess.bytes += bytes as f64;
        excess.admitted_at = now;
        Ok(())
    }
}

impl StageKind for Quota {
    fn reads(&self) -> Reads {
        Reads { names: self.names.clone(), ..Reads::default() }
    }

    fn can_drop(&self) -> bool {
        !self.settings.refuses
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.records(&mut |record, tally| {
            let amount = Amount { bytes: record.content.len(), records: record.is_effective.into() };
            let is_kept = self.keeps(record, amount, || record.hash(), tally);
            Ok(if is_kept { FieldEdit::Keep } else { FieldEdit::Drop })
        })
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        let draft = &*line.draft;
        let amount = Amount { bytes: draft.record.text.len(), records: 1 };
        let record = draft.as_record(line.frame, line.labels);
        Effect::keeping(self.keeps(&record, amount, || sample::line_hash(draft), &mut line.tally))
    }

    fn series(&self, SeriesView { series, tally, .. }: &mut SeriesView<'_>) -> Effect {
        let amount = Amount { bytes: series.received.len(), records: series::samples(series.received) };
        Effect::keeping(self.keeps(&series.as_record(), amount, || sample::series_hash(series.labels), tally))
    }
}
