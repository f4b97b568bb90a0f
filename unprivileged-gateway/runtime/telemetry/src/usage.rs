//! Tracks the bytes and records of each sender, by signal, service, namespace and application.
//!
//! At most [`SENDERS_MAX`] senders are tracked, and one that has been idle for an hour can be evicted. `/metrics`
//! exports the [`EXPOSED_MAX`] largest. Data that arrives while its sender is not among them is counted as `other`, so
//! no counter ever decreases.

use crate::exposition::Family;
use api::SenderUsage;
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};

const SENDERS_MAX: usize = 4096;
const EXPOSED_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 128;
const MINUTE_MS: u64 = 60_000;
const SILENT_MINUTES: u64 = 60;
/// The attributes that identify a sender, in order.
pub const DIMENSIONS: [&str; 3] = ["service", "namespace", "app"];
const OTHER: [&str; 3] = ["other"; 3];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub bytes: u64,
    pub records: u64,
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, more: Amount) {
        *self = Amount { bytes: self.bytes + more.bytes, records: self.records + more.records };
    }
}

struct Sender {
    signal: Signal,
    names: [String; 3],
    first_ms: u64,
    total: Amount,
    /// The last two minutes in which the sender was active, newest first.
    minutes: [(u64, Amount); 2],
    /// The amount since the sender became one of the largest, or `None` if it is not among them.
    exposed: Option<Amount>,
}

impl Sender {
    fn recent(&self, now_ms: u64) -> Amount {
        let mut sum = Amount::default();
        for (_, amount) in self.minutes.iter().filter(|(minute, _)| minute + 1 >= now_ms / MINUTE_MS) {
            sum += *amount;
        }
        sum
    }
}

#[derive(Default)]
struct Senders {
    /// The key is a hash of the signal and names, so that counting does not allocate.
    by_hash: HashMap<u64, Sender>,
    unexposed: [Amount; Signal::ALL.len()],
    swept_minute: u64,
}

#[derive(Default)]
pub struct Usage {
    hasher: RandomState,
    senders: Mutex<Senders>,
}

impl Usage {
    /// `names` are in the order of [`DIMENSIONS`].
    pub fn add(&self, signal: Signal, names: [&str; 3], amount: Amount, now_ms: u64) {
        let mut names = names.map(|name| &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        let mut hash = self.hasher.hash_one((signal, names));
        let minute = now_ms / MINUTE_MS;

        let Senders { by_hash, unexposed, swept_minute } = &mut *self.senders.lock();
        if by_hash.len() >= SENDERS_MAX && !by_hash.contains_key(&hash) {
            if std::mem::replace(swept_minute, minute) != minute {
                by_hash.retain(|_, sender| sender.minutes[0].0 + SILENT_MINUTES > minute);
            }
            names = OTHER;
            hash = self.hasher.hash_one((signal, OTHER));
        }

        let exposed = (by_hash.len() < EXPOSED_MAX && names != OTHER).then(Amount::default);
        let sender = by_hash.entry(hash).or_insert_with(|| Sender {
            signal,
            names: names.map(str::to_owned),
            first_ms: now_ms,
            total: Amount::default(),
            minutes: Default::default(),
            exposed,
        });

        if sender.minutes[0].0 < minute {
            sender.minutes = [(minute, Amount::default()), sender.minutes[0]];
        }
        sender.total += amount;
        sender.minutes[0].1 += amount;
        *sender.exposed.as_mut().unwrap_or(&mut unexposed[signal as usize]) += amount;
    }

    /// Forgets the names of the senders of a signal, with their amounts.
    pub fn forget(&self, signal: Signal) {
        self.senders.lock().by_hash.retain(|_, sender| sender.signal != signal);
    }

    /// Returns the totals by signal and one of the [`DIMENSIONS`], highest rate first.
    pub fn rows(&self, dimension: usize, started_ms: u64, now_ms: u64) -> Vec<SenderUsage> {
        let seconds = now_ms.saturating_sub(started_ms).clamp(1000, MINUTE_MS + now_ms % MINUTE_MS) as f64 / 1000.0;
        let senders = self.senders.lock();
        let mut rows = BTreeMap::new();
        for sender in senders.by_hash.values() {
            let name = &sender.names[dimension];
            let signal = sender.signal.name();
            let recent = sender.recent(now_ms);
            let row = rows.entry((name, signal)).or_insert_with(|| SenderUsage {
                name: name.clone(),
                signal: signal.to_owned(),
                first_ms: now_ms,
                ..SenderUsage::default()
            });
            row.first_ms = row.first_ms.min(sender.first_ms);
            row.bytes += sender.total.bytes;
            row.records += sender.total.records;
            row.bytes_per_s += recent.bytes as f64 / seconds;
            row.records_per_s += recent.records as f64 / seconds;
        }
        let mut rows: Vec<SenderUsage> = rows.into_values().collect();
        rows.sort_by(|a, b| b.bytes_per_s.total_cmp(&a.bytes_per_s).then(b.bytes.cmp(&a.bytes)));
        rows
    }

    /// Selects the currently largest senders, and returns their amounts and those of `other`.
    fn exposed(&self) -> Vec<(Signal, [String; 3], Amount)> {
        let Senders { by_hash, unexposed, .. } = &mut *self.senders.lock();
        let mut senders: Vec<&mut Sender> = by_hash.values_mut().filter(|sender| sender.names != OTHER).collect();
        senders.sort_by_key(|sender| std::cmp::Reverse((sender.total.bytes, sender.exposed.is_some())));
        for sender in senders.iter_mut().skip(EXPOSED_MAX) {
            sender.exposed = None;
        }
        let largest = senders
            .into_iter()
            .take(EXPOSED_MAX)
            .map(|sender| (sender.signal, sender.names.clone(), *sender.exposed.get_or_insert_default()));
        largest
            .chain(Signal::ALL.map(|signal| (signal, OTHER.map(str::to_owned), unexposed[signal as usize])))
            .collect()
    }

    pub(super) fn families(&self) -> [Family; 2] {
        let mut bytes = Family::counter(
            "bulkhead_usage_bytes",
            "Uncompressed bytes of each of the 200 largest senders. All other senders are counted as `other`.",
        );
        let mut records = Family::counter(
            "bulkhead_usage_records",
            "Records stored for each of the 200 largest senders. All other senders are counted as `other`.",
        );
        for (signal, names, amount) in self.exposed() {
            // The prefix avoids a clash with the `service` and `namespace` labels that a scrape in Kubernetes adds.
            let labels = ["sender_service", "sender_namespace", "sender_app"].into_iter().zip(names);
            let labels: Vec<_> = labels.chain([("signal", signal.name().to_owned())]).collect();
            bytes.count(labels.clone(), amount.bytes);
            records.count(labels, amount.records);
        }
        [bytes, records]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_adds_up_and_other_never_decreases() {
        let usage = Usage::default();
        let add =
            |service: &str, bytes| usage.add(Signal::Logs, [service, "shop", ""], Amount { bytes, records: 1 }, 90_000);
        for number in 0..5000 {
            add(&number.to_string(), 9);
        }
        let rows: Vec<_> =
            usage.rows(1, 0, 90_000).into_iter().map(|row| (row.name, row.records, row.bytes_per_s.round())).collect();
        assert_eq!(rows, [("shop".into(), 4096, 410.0), ("other".into(), 904, 90.0)]);
        add("300", 1000);
        assert_eq!(usage.exposed()[EXPOSED_MAX].2.records, 4801);
        add("300", 7);
        let exposed = usage.exposed();
        assert_eq!((&*exposed[0].1[0], exposed[0].2.bytes, exposed[EXPOSED_MAX].2.records), ("300", 7, 4801));
    }
}
