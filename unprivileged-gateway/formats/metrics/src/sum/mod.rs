//! Adds up series that differ only in labels which the stage `sum` has removed (ADR 45).
//!
//! The stage turns each input into a [`Part`] with the [`Shape`] of its sum. A [`SeriesAggregator`] keeps the last
//! sample of each input, so it adds increases and not values, and a reset of one input does not lower the sum.
//!
//! Invariants: the state changes only through a [`Change`], which the caller also writes to its journal. One member
//! holds a sum at a time. The others send it their samples, and when the owner changes, the sum moves with its series
//! and its inputs. Each `now_ms` is a time of a steady clock.

mod inputs;
mod message;
mod otlp;
mod reading;
mod registry;
mod series;
mod starts;
mod state;
#[cfg(test)]
mod tests;

pub use message::{Change, Kind, News, Part, Shape};
pub use otlp::{read_point, shape_of_metric};
pub use registry::{Admission, Overflow, Registry};
pub use series::read_series;
pub use starts::{Starts, hash_labels};

use message::{Form, Total};
use model::attributes;
use model::labels::NAME;
use prost::Message;
use reading::Reading;
use state::{Sum, Turn};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The first byte of a batch. It differs from that of the halves of calls, which travel in the same way.
pub const EMPTY_BATCH: &[u8] = &[0x81];
/// The ends of the names of counters and of the series of classic histograms.
pub const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_bucket", "_count", "_sum"];

/// The time for which Prometheus uses the last sample of a series.
const LOOKBACK_MS: u64 = 300_000;
/// A point is written this long after the end of its interval, so that its samples have arrived.
const DELAY_MS: u64 = 5_000;
/// An input that has begun within this time before its first sample counts from zero.
const YOUNG_MS: u64 = 120_000;
const AHEAD_MAX_MS: u64 = crate::scrape::AHEAD_MAX_MS as u64;
/// The maximum number of buckets of an input.
const BUCKETS_MAX: usize = 1_000;
const HELP_BYTES_MAX: usize = 1_024;
/// The size from which a request or a saved change is complete, and the maximum number of sums in one request.
const REQUEST_BYTES: usize = 1 << 20;
const REQUEST_SUMS_MAX: usize = 16_384;

/// Returns the memory that an allocation of this size takes.
fn heap_bytes(size: usize) -> usize {
    if size == 0 { 0 } else { (size + 8).next_multiple_of(16) }
}

fn table_bytes<V>(table: &HashMap<u64, V>) -> usize {
    table.capacity() * 8 / 7 * (size_of::<(u64, V)>() + 1)
}

/// The names under which a gateway writes its sums.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// The name of the counters that it begins. A counter keeps it when it moves.
    own: String,
    /// The name of its gauges, which all members share. Otherwise a gauge would count twice after a crash.
    shared: String,
    /// How often sums have moved away. New counters have it in their name, so two totals never share a series.
    releases: u64,
}

/// What the sums of one request share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub source: String,
    pub tenant: String,
    /// The job and the instance of series, or `None` for OTLP.
    pub target: Option<String>,
}

/// A `WriteRequest` or an `ExportMetricsServiceRequest`. It is empty if its sums have only forgotten something.
#[derive(Debug)]
pub struct Export {
    pub origin: Origin,
    pub request: Vec<u8>,
    pub items: u32,
    /// The change that writing these points was. It has been applied.
    pub change: Change,
}

impl Export {
    fn empty(origin: Origin) -> Export {
        Export { origin, request: Vec::new(), items: 0, change: Change::default() }
    }

    fn add_preview(&mut self, sum: &Sum, at_ms: u64) {
        let total = &sum.preview();
        self.add(&Point { shape: &sum.shape, labels: &sum.labels, total, at_ms, is_first: false, has_ended: false });
    }

    fn add(&mut self, point: &Point<'_>) {
        let write = if self.origin.target.is_some() { series::write } else { otlp::write };
        self.items += write(point, &mut self.request);
    }
}

/// Encoded parts for one member.
#[derive(Debug)]
pub struct Batch {
    pub member: usize,
    pub bytes: Vec<u8>,
    /// The change to apply once that member has accepted them.
    pub accepted: Change,
}

/// The sums that have a point to write, in the order in which [`SeriesAggregator::export`] takes them from the end.
pub struct Due(Vec<DueSum>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct DueSum {
    origin: Arc<Origin>,
    is_unwanted: bool,
    group: u64,
    id: u64,
}

/// The value of a series of a sum at one time.
#[derive(Clone, Copy)]
struct Point<'a> {
    shape: &'a Shape,
    labels: &'a [u8],
    total: &'a Total,
    at_ms: u64,
    is_first: bool,
    has_ended: bool,
}

impl Point<'_> {
    /// A counter begins with a zero, so that `increase()` includes its first interval. A coarser scale would lower the
    /// resolution of that result.
    fn zero(&self) -> Option<Reading> {
        let zero = Reading { scale: self.total.reading.scale, ..Reading::default() };
        (self.is_first && self.shape.kind() != Kind::Gauge).then_some(zero)
    }
}

#[derive(Default)]
pub struct SeriesAggregator {
    identity: Identity,
    sums: HashMap<u64, Box<Sum>>,
    /// The shapes that the sums share, by the hash of their encoding.
    shapes: HashMap<u64, Arc<Shape>>,
    sums_bytes: usize,
    /// The samples and sums that another member may own, by their numbers.
    waiting: BTreeMap<u64, Part>,
    last_number: u64,
    /// The size of `waiting`, and of the points of senders that are catching up.
    backlog_bytes: usize,
}

impl SeriesAggregator {
    pub fn new(identity: Identity) -> SeriesAggregator {
        SeriesAggregator { identity, ..SeriesAggregator::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.sums.is_empty() && self.waiting.is_empty()
    }

    /// Returns the memory that the sums take for as long as their inputs continue.
    pub fn bytes(&self) -> usize {
        self.sums_bytes + table_bytes(&self.sums) + table_bytes(&self.shapes)
    }

    /// Returns the memory of the samples that are soon written or sent to their owner.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    /// Returns the change for samples that this gateway has received. With `is_shared`, other members own some sums.
    pub fn plan_samples(&self, parts: Vec<Part>, is_shared: bool, now_ms: u64) -> Change {
        Change { parts, now_ms, waits_from: if is_shared { self.last_number + 1 } else { 0 }, ..Change::default() }
    }

    /// Makes all samples of a change wait until [`SeriesAggregator::plan_owners`] is called.
    pub fn hold_all(&self, change: &mut Change) {
        change.waits_from = self.last_number + 1;
        change.holds_all = true;
    }

    /// Returns the change for the bytes of a [`Batch`], or `None` if they are invalid.
    pub fn plan_batch(batch: &[u8], now_ms: u64) -> Option<Change> {
        let Change { parts, news, .. } = Change::decode(batch.strip_prefix(EMPTY_BATCH)?).ok()?;
        Some(Change { parts, news, now_ms, ..Change::default() })
    }

    /// Returns the change after which exactly the sums and samples of other members wait. `is_foreign` gets a hash
    /// that is the same on all gateways.
    pub fn plan_owners(&self, is_foreign: impl Fn(u64) -> bool, now_ms: u64) -> Change {
        let mut change = Change { now_ms, waits_from: self.last_number + 1, ..Change::default() };
        change.kept = self.waiting.iter().filter(|(_, part)| !is_foreign(part.shape.group)).map(|(n, _)| *n).collect();
        let foreign = self.sums.iter().filter(|(_, sum)| is_foreign(sum.group));
        change.released = foreign.map(|(id, _)| *id).take(REQUEST_SUMS_MAX).collect();
        change
    }

    /// Applies a change, apart from its news.
    pub fn apply(&mut self, change: Change) {
        let Change { parts, now_ms, waits_from, released, kept, forwarded, is_saved, holds_all, .. } = change;
        self.last_number = self.last_number.max(waits_from.saturating_sub(1));
        let mut numbers = waits_from..;
        self.identity.releases = self.identity.releases.max(change.releases) + u64::from(!released.is_empty());

        for part in parts {
            let must_wait = || !part.is_of_moved_sum() && (holds_all || !self.sums.contains_key(&part.shape.id()));
            if waits_from > 0 && (is_saved || must_wait()) {
                let held_ms = if is_saved { part.held_ms } else { now_ms };
                self.hold(numbers.next().unwrap_or_default(), Part { held_ms, ..part });
            } else {
                self.add(part, is_saved, now_ms);
            }
        }
        for id in &released {
            for part in self.take(*id).map(|sum| sum.to_parts()).unwrap_or_default() {
                self.hold(numbers.next().unwrap_or_default(), part);
            }
        }
        for (number, is_kept) in kept.iter().map(|it| (it, true)).chain(forwarded.iter().map(|it| (it, false))) {
            let Some(part) = self.waiting.remove(number) else { continue };
            self.backlog_bytes -= part.bytes();
            if is_kept {
                self.add(part.after_wait(now_ms), false, now_ms);
            }
        }

        let turn = Turn { now_ms, is_unwanted: change.is_unwanted, is_full: change.is_full };
        for id in change.advanced {
            self.advance(id, turn, &mut |_| {});
        }
    }

    fn hold(&mut self, number: u64, part: Part) {
        self.last_number = self.last_number.max(number);
        self.backlog_bytes += part.bytes();
        if let Some(replaced) = self.waiting.insert(number, part) {
            self.backlog_bytes -= replaced.bytes();
        }
    }

    fn take(&mut self, id: u64) -> Option<Box<Sum>> {
        let sum = self.sums.remove(&id)?;
        self.sums_bytes -= sum.bytes();
        self.backlog_bytes -= sum.backlog_bytes();
        Some(sum)
    }

    fn put(&mut self, id: u64, sum: Box<Sum>) {
        self.sums_bytes += sum.bytes();
        self.backlog_bytes += sum.backlog_bytes();
        self.sums.insert(id, sum);
    }

    fn add(&mut self, mut part: Part, is_saved: bool, now_ms: u64) {
        let id = part.shape.id();
        let known = self.take(id);
        if known.is_none() && part.total.is_none() && !part.has_value() {
            return;
        }

        let mut shape = std::mem::take(&mut part.shape);
        let labels = std::mem::take(&mut shape.labels);
        let group = std::mem::take(&mut shape.group);
        let mut sum = known.unwrap_or_else(|| Box::new(Sum::new(self.share(&shape), labels.into(), group, now_ms)));
        if shape.is_guessed && !sum.shape.is_guessed {
            shape = Shape { kind: sum.shape.kind, is_guessed: false, ..shape };
        }
        if *sum.shape != shape {
            sum.reshape(self.share(&shape), &self.identity);
        }

        sum.group = group;
        sum.add(part, is_saved, &self.identity, now_ms);
        self.put(id, sum);
    }

    fn share(&mut self, shape: &Shape) -> Arc<Shape> {
        let shared = self.shapes.entry(xxh3_64(&shape.encode_to_vec())).or_insert_with(|| {
            self.sums_bytes += 2 * shape.bytes();
            Arc::new(shape.clone())
        });
        shared.clone()
    }

    fn advance(&mut self, id: u64, turn: Turn, write: &mut dyn FnMut(Point<'_>)) {
        if let Some(mut sum) = self.take(id)
            && sum.advance(turn, write)
        {
            self.put(id, sum);
        }
    }

    /// Ends the inputs of a stage's gauges, which would count twice now that they go to sums with other labels. It is
    /// no [`Change`], so the state must be saved afterwards.
    pub fn end_gauges(&mut self, stage: &str, now_ms: u64) {
        let is_its = |sum: &Sum| sum.shape.stage == stage && sum.shape.kind() == Kind::Gauge;
        let ids: Vec<u64> = self.sums.iter().filter(|(_, sum)| is_its(sum)).map(|(id, _)| *id).collect();
        for id in ids {
            let Some(mut sum) = self.take(id) else { continue };
            sum.end_inputs(&self.identity, now_ms);
            self.put(id, sum);
        }
    }

    /// Returns the waiting parts in batches of at most `bytes_max`. `owner` maps a hash to the caller's number of a
    /// member. The parts stay until the change of their batch is applied.
    pub fn batches(&self, owner: impl Fn(u64) -> Option<usize>, bytes_max: usize, now_ms: u64) -> Vec<Batch> {
        let mut by_member: BTreeMap<usize, Vec<Batch>> = BTreeMap::new();
        for (number, part) in &self.waiting {
            let Some(member) = owner(part.shape.group) else { continue };
            let batches = by_member.entry(member).or_default();

            for encoded in encode_within(&part.clone().after_wait(now_ms), bytes_max - EMPTY_BATCH.len()) {
                let open = batches.pop_if(|last| last.bytes.len() + encoded.len() <= bytes_max);
                let new = || Batch { member, bytes: EMPTY_BATCH.to_vec(), accepted: Change::default() };
                let mut batch = open.unwrap_or_else(new);
                batch.bytes.extend(encoded);
                batches.push(batch);
            }
            if let Some(last) = batches.last_mut() {
                last.accepted.forwarded.push(*number);
            }
        }
        by_member.into_values().flatten().collect()
    }

    /// Lists the sums that [`SeriesAggregator::export`] must visit. `is_wanted` says whether a stage still exists.
    pub fn due(&mut self, is_wanted: impl Fn(&str) -> bool, now_ms: u64) -> Due {
        let SeriesAggregator { shapes, sums_bytes, .. } = self;
        for (_, shape) in shapes.extract_if(|_, shape| Arc::strong_count(shape) == 1) {
            *sums_bytes -= 2 * shape.bytes();
        }
        self.sums.shrink_to(2 * self.sums.len());

        let mut origins = BTreeSet::new();
        let mut due = Vec::new();
        for (id, sum) in &self.sums {
            let is_unwanted = !is_wanted(&sum.shape.stage);
            if sum.is_due(Turn { now_ms, is_unwanted, is_full: false }) {
                let origin = Arc::new(origin_of(sum));
                let origin = origins.get(&origin).cloned().unwrap_or(origin);
                origins.insert(origin.clone());
                due.push(DueSum { origin, is_unwanted, group: sum.group, id: *id });
            }
        }
        due.sort_unstable();
        Due(due)
    }

    /// Writes the points of the next sums. With `is_full`, silent inputs are forgotten early.
    pub fn export(&mut self, Due(due): &mut Due, registry: &Registry, is_full: bool, now_ms: u64) -> Option<Export> {
        let DueSum { origin, is_unwanted, .. } = due.last().cloned()?;
        let change = Change { now_ms, is_unwanted, is_full, ..Change::default() };
        let mut export = Export { origin: Origin::clone(&origin), request: Vec::new(), items: 0, change };
        let mut described = BTreeSet::new();

        let mut last_group = None;
        loop {
            // The series of one classic histogram stay in one request.
            let has_room = export.request.len() < REQUEST_BYTES && export.change.advanced.len() < REQUEST_SUMS_MAX;
            let belongs = |next: &mut DueSum| {
                next.origin == origin && next.is_unwanted == is_unwanted && (has_room || last_group == Some(next.group))
            };
            let Some(DueSum { group, id, .. }) = due.pop_if(belongs) else { break };

            last_group = Some(group);
            export.change.advanced.push(id);
            self.advance(id, Turn { now_ms, is_unwanted, is_full }, &mut |point| {
                let name = attributes::pairs(point.labels).find(|(name, _)| *name == NAME).unwrap_or_default().1;
                if origin.target.is_some()
                    && let Some(metadata) = registry.metadata_of(&origin.tenant, name)
                    && described.insert(metadata)
                {
                    export.request.extend(metadata);
                }
                export.add(&point);
            });
        }
        Some(export)
    }

    /// Returns what one interval of all sums is like, for an estimate of their cost.
    pub fn preview(&self, at_ms: u64) -> Vec<Export> {
        let mut by_origin: BTreeMap<Origin, Export> = BTreeMap::new();
        for sum in self.sums.values() {
            let origin = origin_of(sum);
            by_origin.entry(origin.clone()).or_insert_with(|| Export::empty(origin)).add_preview(sum, at_ms);
        }
        by_origin.into_values().collect()
    }

    /// Removes each sum for whose point `is_unwanted` holds. It is no [`Change`], so the state must be saved
    /// afterwards.
    pub fn remove_where(&mut self, at_ms: u64, is_unwanted: impl Fn(Export) -> bool) {
        let mut unwanted = Vec::new();
        for (id, sum) in &self.sums {
            let mut export = Export::empty(origin_of(sum));
            export.add_preview(sum, at_ms);
            if is_unwanted(export) {
                unwanted.push(*id);
            }
        }
        for id in unwanted {
            self.take(id);
        }
    }

    /// Passes changes to `write` that bring an empty aggregator into the present state.
    pub fn save(&self, now_ms: u64, write: &mut dyn FnMut(Change)) {
        let saved = |parts, waits_from| Change { parts, now_ms, waits_from, is_saved: true, ..Change::default() };
        let mut parts = Vec::new();
        let mut bytes = 0;
        for part in self.sums.values().flat_map(|sum| sum.to_parts()) {
            bytes += part.bytes();
            parts.push(part);
            if bytes >= REQUEST_BYTES {
                write(saved(std::mem::take(&mut parts), 0));
                bytes = 0;
            }
        }
        write(Change { releases: self.identity.releases, ..saved(parts, 0) });

        for (number, part) in &self.waiting {
            write(saved(vec![part.clone()], *number));
        }
    }
}

/// Encodes a part as elements of [`Change::parts`], of which each has at most `bytes_max` if that is possible.
fn encode_within(part: &Part, bytes_max: usize) -> Vec<Vec<u8>> {
    let mut encoded = Vec::new();
    prost::encoding::message::encode(1, part, &mut encoded);
    if encoded.len() <= bytes_max {
        return vec![encoded];
    }

    let mut first = part.clone();
    let mut second = Part { received_ms: part.received_ms, ..Part::of(part.shape.clone(), Vec::new()) };
    match &mut first.total {
        _ if part.samples.len() > 1 => second.samples = first.samples.split_off(part.samples.len() / 2),
        // The backlog of a series is too long to move, so its earlier points become one.
        Some(total) if total.later.len() > 1 => {
            let earlier: Vec<_> = total.later.drain(..total.later.len() / 2).collect();
            for point in earlier {
                total.later[0].reading.add(&point.reading);
            }
        }
        _ => return vec![encoded],
    }
    [encode_within(&first, bytes_max), encode_within(&second, bytes_max)].concat()
}

/// Returns a batch that has only news.
pub fn batch_of(news: News) -> Vec<u8> {
    [EMPTY_BATCH, &Change::of_news(news).encode_to_vec()].concat()
}

fn origin_of(sum: &Sum) -> Origin {
    let is_series = matches!(sum.shape.form(), Form::Series | Form::NativeHistogram);
    let of_target = attributes::pairs(&sum.labels).filter(|(name, _)| ["job", "instance"].contains(name));
    let target = is_series.then(|| of_target.map(|(_, value)| value).collect::<Vec<_>>().join("/"));
    Origin { source: sum.shape.source.clone(), tenant: sum.shape.tenant.clone(), target }
}

impl Identity {
    /// `own` is the name of the gateway. `shared` is that of its cluster, and otherwise the same.
    pub fn new(own: String, shared: String) -> Identity {
        Identity { own, shared, releases: 0 }
    }

    fn is_clustered(&self) -> bool {
        self.own != self.shared
    }

    fn instance(&self, shape: &Shape) -> String {
        let name = match self.releases {
            _ if shape.kind() == Kind::Gauge => self.shared.clone(),
            0 => self.own.clone(),
            releases => format!("{}.{releases}", self.own),
        };
        if shape.bounds.is_empty() && shape.zero_threshold == 0.0 {
            return name;
        }
        // Histograms with different buckets are separate sums, whose labels are otherwise equal.
        let bounds = shape.bounds.iter().chain([&shape.zero_threshold]);
        let bytes: Vec<u8> = bounds.flat_map(|bound| bound.to_le_bytes()).collect();
        format!("{name}-{:04x}", xxh3_64(&bytes) as u16)
    }
}
