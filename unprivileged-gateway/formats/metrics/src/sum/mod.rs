//! Adds up series that differ only in labels which the stage `sum` has removed (ADR 42).
//!
//! The stage turns each input into a [`Part`] with the [`Shape`] of its sum. A [`Summer`] keeps the last sample of each
//! input, so it adds increases and not values, and a reset of one input does not lower the sum.
//!
//! Invariant: one member holds a sum at a time. The others send it their samples, and when the owner changes, the sum
//! moves with its total and its inputs. The caller supplies the time.
//!
//! Limitation: the state is in memory. After a crash a sum begins at zero, and lacks one interval of each input.

mod message;
mod otlp;
mod reading;
mod series;
mod state;
#[cfg(test)]
mod tests;

pub use message::{Kind, Part, Shape};
pub use otlp::{read_point, shape_of_metric};
pub use series::{families, read_series};

use message::{Form, Parts, Total};
use model::attributes;
use prost::Message;
use state::{Sum, input_bytes};
use std::collections::{BTreeMap, HashMap};
use xxhash_rust::xxh3::xxh3_64;

/// The first byte of a batch. It differs from that of the halves of calls, which travel in the same way.
pub const EMPTY_BATCH: &[u8] = &[0x81];
/// The maximum number of buckets of an input.
const BUCKETS_MAX: usize = 1_000;
/// The maximum sizes of the sums, and of the samples that wait for their owner.
const SUMS_BYTES_MAX: usize = 128 << 20;
const WAITING_BYTES_MAX: usize = 32 << 20;
const REQUEST_BYTES: usize = 1 << 20;

/// The names under which a gateway writes its sums.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// The name of the counters that it begins. A counter keeps it when it moves, so two totals never share a series.
    pub own: String,
    /// The name of its gauges, which all members share. Otherwise a gauge would count twice after a crash.
    pub shared: String,
}

/// What the sums of one request share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub source: String,
    pub tenant: String,
    /// The job and the instance of series, or `None` for OTLP.
    pub target: Option<String>,
}

/// A `WriteRequest` or an `ExportMetricsServiceRequest`.
#[derive(Debug)]
pub struct Export {
    pub origin: Origin,
    pub request: Vec<u8>,
    pub items: u32,
}

/// Encoded parts for one member.
#[derive(Debug)]
pub struct Batch {
    pub member: usize,
    pub bytes: Vec<u8>,
    pub samples: u64,
}

/// The value of a sum at one time.
#[derive(Clone, Copy)]
struct Point<'a> {
    shape: &'a Shape,
    total: &'a Total,
    at_ms: u64,
    is_first: bool,
    has_ended: bool,
}

#[derive(Default)]
pub struct Summer {
    identity: Identity,
    running_ms: u64,
    sums: HashMap<u64, Sum>,
    sums_bytes: usize,
    /// The samples of the sums that another member may own.
    waiting: Vec<Part>,
    waiting_bytes: usize,
    /// Whether other members own some sums.
    is_shared: bool,
    /// The samples that were not added for lack of memory since [`Summer::take_lost`].
    lost: u64,
}

impl Summer {
    pub fn new(identity: Identity, now_ms: u64) -> Summer {
        Summer { identity, running_ms: now_ms, ..Summer::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.sums.is_empty() && self.waiting.is_empty()
    }

    pub fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.lost)
    }

    /// Adds samples that this gateway has received.
    pub fn add(&mut self, part: Part, now_ms: u64) {
        if !self.is_shared || self.sums.contains_key(&part.shape.id()) {
            self.apply(part, now_ms);
        } else if self.waiting_bytes < WAITING_BYTES_MAX {
            self.waiting_bytes += part.bytes();
            self.waiting.push(part);
        } else {
            self.lost += part.samples.len() as u64;
        }
    }

    fn apply(&mut self, Part { shape, samples, total }: Part, now_ms: u64) {
        let id = shape.id();
        if !self.sums.contains_key(&id) {
            if total.is_none() && samples.iter().all(|sample| sample.reading.is_none()) {
                return;
            }
            if self.sums_bytes >= SUMS_BYTES_MAX {
                return self.lost += samples.len() as u64;
            }
            let instance = self.identity.instance(&shape);
            let sum = Sum::new(shape.clone(), instance, now_ms);
            self.sums_bytes += sum.bytes();
            self.sums.insert(id, sum);
        }
        let Some(sum) = self.sums.get_mut(&id) else { return };
        if sum.shape != shape {
            self.sums_bytes = self.sums_bytes.saturating_sub(sum.bytes());
            let instance = self.identity.instance(&shape);
            sum.reshape(shape, instance);
            self.sums_bytes += sum.bytes();
        }
        if let Some(total) = total {
            sum.adopt(total);
        }
        for sample in samples {
            let new = sample.reading.as_ref().filter(|_| !sum.has_input(sample.input));
            if new.is_some() && self.sums_bytes >= SUMS_BYTES_MAX {
                self.lost += 1;
                continue;
            }
            self.sums_bytes += new.map_or(0, input_bytes);
            sum.add(sample, self.running_ms, now_ms);
        }
    }

    /// Forgets the inputs of a stage's gauges, which would count twice now that they go to sums with other labels.
    pub fn end_gauges(&mut self, stage: &str) {
        for sum in self.sums.values_mut().filter(|sum| sum.shape.stage == stage && sum.shape.kind() == Kind::Gauge) {
            sum.end_inputs();
        }
    }

    /// Keeps all samples from now on, because no other member takes any.
    pub fn work_alone(&mut self, now_ms: u64) {
        self.is_shared = false;
        self.waiting_bytes = 0;
        for part in std::mem::take(&mut self.waiting) {
            self.apply(part, now_ms);
        }
    }

    /// Removes the sums and the samples that other members own, and returns them in batches of about `bytes_max`.
    /// `owner` maps a hash, which is the same on all gateways, to the caller's number of such a member.
    pub fn take_foreign(&mut self, owner: impl Fn(u64) -> Option<usize>, bytes_max: usize, now_ms: u64) -> Vec<Batch> {
        self.is_shared = true;
        self.waiting_bytes = 0;
        let mut foreign: BTreeMap<usize, Vec<Part>> = BTreeMap::new();
        for (_, sum) in self.sums.extract_if(|_, sum| owner(sum.shape.group).is_some()) {
            self.sums_bytes = self.sums_bytes.saturating_sub(sum.bytes());
            foreign.entry(owner(sum.shape.group).unwrap_or_default()).or_default().extend(sum.into_parts());
        }
        for part in std::mem::take(&mut self.waiting) {
            match owner(part.shape.group) {
                Some(member) => foreign.entry(member).or_default().push(part),
                None => self.apply(part, now_ms),
            }
        }
        let mut batches: Vec<Batch> = Vec::new();
        for (member, part) in foreign.into_iter().flat_map(|(to, parts)| parts.into_iter().map(move |it| (to, it))) {
            let samples = part.samples.len() as u64;
            let encoded = Parts { parts: vec![part] }.encode_to_vec();
            if EMPTY_BATCH.len() + encoded.len() > bytes_max {
                self.lost += samples;
                continue;
            }
            let open = batches.pop_if(|last| last.member == member && last.bytes.len() + encoded.len() <= bytes_max);
            let mut batch = open.unwrap_or(Batch { member, bytes: EMPTY_BATCH.to_vec(), samples: 0 });
            batch.bytes.extend(encoded);
            batch.samples += samples;
            batches.push(batch);
        }
        batches
    }

    /// Adds the parts of a [`Batch`]. Returns false, and adds none, if it is invalid.
    pub fn receive(&mut self, batch: &[u8], now_ms: u64) -> bool {
        let Some(Ok(Parts { parts })) = batch.strip_prefix(EMPTY_BATCH).map(Parts::decode) else { return false };
        for part in parts {
            self.apply(part, now_ms);
        }
        true
    }

    /// Writes the points that are due. A sum ends when it has no inputs, or when `is_wanted` is false for its stage.
    pub fn export(&mut self, is_wanted: impl Fn(&str) -> bool, now_ms: u64) -> Vec<Export> {
        let mut by_origin: BTreeMap<Origin, Vec<Export>> = BTreeMap::new();
        self.sums.retain(|_, sum| {
            let Some(at_ms) = sum.due_ms(now_ms) else { return true };
            let is_first = sum.total.exported_ms == 0;
            self.sums_bytes = self.sums_bytes.saturating_sub(sum.bytes());
            let has_ended = !sum.advance(at_ms, now_ms) || !is_wanted(&sum.shape.stage);
            self.sums_bytes += if has_ended { 0 } else { sum.bytes() };
            if !(is_first && has_ended) {
                let point = Point { shape: &sum.shape, total: &sum.total, at_ms, is_first, has_ended };
                point.write(by_origin.entry(point.origin()).or_default());
            }
            !has_ended
        });
        by_origin.into_values().flatten().collect()
    }
}

impl Identity {
    fn instance(&self, shape: &Shape) -> String {
        let name = if shape.kind() == Kind::Gauge { &self.shared } else { &self.own };
        if shape.bounds.is_empty() && shape.zero_threshold == 0.0 {
            return name.clone();
        }
        // Histograms with different buckets are separate sums, whose labels are otherwise equal.
        let bounds = shape.bounds.iter().chain([&shape.zero_threshold]);
        let bytes: Vec<u8> = bounds.flat_map(|bound| bound.to_le_bytes()).collect();
        format!("{name}-{:04x}", xxh3_64(&bytes) as u16)
    }
}

impl Point<'_> {
    fn origin(&self) -> Origin {
        let is_series = matches!(self.shape.form(), Form::Series | Form::NativeHistogram);
        let of_target = attributes::pairs(&self.shape.labels).filter(|(name, _)| ["job", "instance"].contains(name));
        let target = is_series.then(|| of_target.map(|(_, value)| value).collect::<Vec<_>>().join("/"));
        Origin { source: self.shape.source.clone(), tenant: self.shape.tenant.clone(), target }
    }

    fn write(&self, exports: &mut Vec<Export>) {
        let open = exports.pop_if(|last| last.request.len() < REQUEST_BYTES);
        let mut export = open.unwrap_or_else(|| Export { origin: self.origin(), request: Vec::new(), items: 0 });
        if export.origin.target.is_some() {
            export.items += series::write(self, &mut export.request);
        } else {
            otlp::write(self, &mut export.request);
            export.items += 1;
        }
        exports.push(export);
    }
}
