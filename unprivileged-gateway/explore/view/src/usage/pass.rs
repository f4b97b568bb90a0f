//! Passes the records of one signal through the destinations of one side, and counts what each of them gets.

use super::examples::{Example, Sent};
use super::outlet::{Outlet, Routed};
use super::plan::{Deliveries, Delivery};
use super::size::Format;
use super::sums::{Amount, Flow, REPEATS, SEPARATOR, add_sides};
use crate::instance::NAME_BYTES_MAX;
use crate::patterns::{start_of, with_message};
use crate::value::head;
use config::{Config, DestinationKind};
use expression::{Arena, Draft, Field, Name, Value};
use logs::chunk::FileLabels;
use metrics::relabel::Rules;
use model::destination::DestinationClass;
use model::envelope::FrameKind;
use model::labels::{LabelsBuilder, NAME};
use model::signal::Signal;
use process::stored::Stored;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use store::Releases;
use store::reader::whole::{WholeFrame, WholeRecords};
use store::release::{PastRules, is_copy};
use wal::{DestinationId, Frame, Log};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const ERROR_LEVELS: [&str; 3] = ["error", "fatal", "critical"];
const STATUS_ERROR: i64 = 2;
/// A namespace has at most 63 characters, so this leaves room for the service in a pattern's owner.
const NAMESPACE_BYTES_MAX: usize = 64;
const SERVICE_BYTES_MAX: usize = NAME_BYTES_MAX - NAMESPACE_BYTES_MAX - 1;
/// The limits of an example.
const TEXT_BYTES_MAX: usize = 2_048;
const ATTRIBUTES_MAX: usize = 20;

/// The flows by their destinations.
pub(super) type Flows = BTreeMap<String, Flow>;

/// What is counted of the records.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Detail {
    /// Only the amount of each sender.
    Senders,
    /// Also that of each pattern or name, of each attribute, and what each rule has saved.
    Causes,
    /// The amount of each sender, and what one side gets that the other does not.
    Losses,
    /// Only the series, and the values of their labels.
    Series,
}

/// The names by which records are grouped. A rule for a group uses the same ones, so it selects the same records.
struct Names {
    namespace: Option<Name>,
    service: Option<Name>,
    level: Option<Name>,
    text: Option<Name>,
}

struct Facts<'a> {
    namespace: Cow<'a, str>,
    service: Cow<'a, str>,
    level: Cow<'a, str>,
    /// The line, or the name of the span or the metric.
    text: Cow<'a, str>,
    is_error: bool,
}

impl Names {
    fn of(signal: Signal) -> Names {
        let text = if signal == Signal::Logs { "line" } else { "name" };
        let [namespace, service, level, text] = ["namespace", "service", "level", text].map(|it| Name::new(it, signal));
        Names { namespace, service, level, text }
    }

    fn read<'a>(&self, record: &'a Stored<'_>, signal: Signal, arena: &'a Arena) -> Facts<'a> {
        let draft = Draft::new(record.record(), arena);
        let text = |name: &Option<Name>| {
            String::from_utf8_lossy(
                name.as_ref().and_then(|it| it.get(&draft).ok()?.to_text(arena).ok()).unwrap_or(&[]),
            )
        };
        let level = text(&self.level);
        let has_failed = || matches!(record.record().field(Field::StatusCode, arena), Ok(Value::Int(STATUS_ERROR)));
        let is_error = ERROR_LEVELS.contains(&&*level) || signal == Signal::Traces && has_failed();
        Facts {
            namespace: text(&self.namespace),
            service: text(&self.service),
            level,
            text: text(&self.text),
            is_error,
        }
    }
}

fn write_key(key: &mut String, parts: &[&str]) {
    key.clear();
    for (at, (part, max)) in parts.iter().zip([NAMESPACE_BYTES_MAX, SERVICE_BYTES_MAX, NAME_BYTES_MAX]).enumerate() {
        key.extend((at > 0).then_some(SEPARATOR));
        key.extend(head(part, max).split(SEPARATOR));
    }
}

/// One destination.
struct Recipient {
    id: DestinationId,
    active: Outlet,
    /// The rules of each frame's own time. A preview has none.
    past: Option<PastRules<Outlet>>,
    format: Format,
    takes_series: bool,
}

/// The destinations of one side, for the frames of one WAL.
pub(super) struct Pass {
    recipients: Vec<Recipient>,
    counter: Counter,
}

struct Counter {
    signal: Signal,
    side: usize,
    /// The start of the range. The release of an earlier record takes nothing from its savings.
    from_ns: u64,
    names: Names,
    whole: WholeRecords,
    key: String,
    pattern: String,
}

impl Recipient {
    fn takes(&self, whole: &WholeFrame<'_>) -> bool {
        let frame = whole.frame;
        if is_copy(frame) {
            let name = whole.decoded.intake_meta.released.as_deref().unwrap_or_default();
            // A preview applies its rules to the originals of released records, so it must not count their copies.
            let is_counted = self.past.is_some() || self.active.is_sampled;
            return is_counted && name == self.id.as_str() || self.past.as_ref().is_some_and(|it| it.is_named(name));
        }

        // A frame that a leaving member has delivered counts where it is stored now.
        let is_excluded = frame.is_done(&self.id) && !frame.was_delivered(&self.id);
        let is_sampled = self.past.is_none() && self.active.is_sampled;
        !is_excluded && !is_sampled && (self.takes_series || whole.decoded.kind != FrameKind::Series)
    }

    fn outlets(&mut self) -> impl Iterator<Item = &mut Outlet> {
        self.past.iter_mut().flat_map(PastRules::all).chain([&mut self.active])
    }
}

/// Returns the frame as it was before any destination was done with it.
fn undelivered(frame: &Frame) -> [Frame; 1] {
    [Frame { done: Vec::new(), ..frame.clone() }]
}

impl Pass {
    /// With `past`, each frame of that WAL passes the rules of its own time.
    pub(super) fn new(
        config: &Config,
        deliveries: &Deliveries,
        files: &FileLabels,
        (signal, side): (Signal, usize),
        from_ns: u64,
        past: Option<(&Releases, &Log)>,
    ) -> Result<Pass, String> {
        let recipient = |(name, delivery): (&String, &Delivery)| {
            let (kind, name) = name.split_once('/').unwrap_or_default();
            let id = DestinationId::new(kind, name);
            let past_rules = |(releases, log): (&Releases, &Log)| {
                let (own_id, delivery, files) = (id.clone(), delivery.clone(), files.clone());
                let compile = move |rules: &_| Outlet::new(&own_id, &delivery.with(rules), signal, &files, false).ok();
                PastRules::new(releases.timeline(log, &id), compile)
            };

            Ok(Recipient {
                active: Outlet::new(&id, delivery, signal, files, past.is_none())?,
                past: past.map(past_rules),
                format: Format::of(config, &id, files),
                takes_series: delivery.takes_series,
                id,
            })
        };

        let recipients = deliveries.iter().filter(|(_, delivery)| delivery.signals.contains(&signal)).map(recipient);
        let whole = WholeRecords::new(&DestinationId::new("usage", "survey"), files, signal);
        let [key, pattern] = Default::default();
        let counter = Counter { signal, side, from_ns, names: Names::of(signal), whole, key, pattern };
        Ok(Pass { recipients: recipients.collect::<Result<_, String>>()?, counter })
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = &str> {
        self.recipients.iter().map(|recipient| recipient.id.as_str())
    }

    /// Counts a frame, and returns what each destination gets of it. `chunk` is the stored frame if the lines were
    /// assembled from the bytes of a file.
    pub(super) fn count(
        &mut self,
        whole: &WholeFrame<'_>,
        chunk: Option<&Frame>,
        detail: Detail,
        flows: &mut Flows,
    ) -> BTreeMap<String, Amount> {
        let Pass { recipients, counter } = self;
        let mut totals = BTreeMap::new();

        for recipient in recipients.iter_mut().filter(|recipient| recipient.takes(whole)) {
            let flow = flows.entry(recipient.id.to_string()).or_default();
            let total = if is_copy(whole.frame) && recipient.past.is_some() {
                counter.count_copy(recipient, whole, detail, flow)
            } else {
                counter.count_original(recipient, whole, chunk, detail, flow)
            };
            totals.insert(recipient.id.to_string(), total);
        }
        totals
    }

    /// Counts the repeats that the frames so far have left uncounted.
    pub(super) fn end_windows(&mut self, detail: Detail, flows: &mut Flows) {
        for recipient in &mut self.recipients {
            let mut frames = Vec::new();
            for outlet in recipient.outlets() {
                let counts = outlet.end_window();
                frames.extend(outlet.route(&counts).sent);
            }

            if !frames.is_empty() {
                let flow = flows.entry(recipient.id.to_string()).or_default();
                let amount = self.counter.count(&frames, &Rules::default(), &mut recipient.format, detail, flow);
                if detail == Detail::Causes && self.counter.side == 0 {
                    flow.saving(REPEATS)[1] += amount;
                }
            }
        }
    }

    /// Returns the records of a frame that one destination gets, as if it had sent none before.
    pub(super) fn sent(&self, whole: &WholeFrame<'_>, destination: &str) -> Vec<Sent> {
        let Counter { signal, names, whole: reader, .. } = &self.counter;
        let Some(recipient) = self.recipients.iter().find(|it| it.id.as_str() == destination && it.takes(whole)) else {
            return Vec::new();
        };

        let mut sent = Vec::new();
        let outlet = &recipient.active;
        let frames = outlet.route(&outlet.merge_alone(&undelivered(whole.frame)[0])).sent;
        for part in frames.iter().filter_map(|frame| reader.open(frame)) {
            each_sent(&part, &outlet.relabel, &mut |record, relabelled| {
                let arena = Arena::default();
                let Facts { namespace, service, level, text, is_error } = names.read(record, *signal, &arena);
                let identity = identity(record, &level, &arena);
                let cut = |text: &str, max| head(text, max).to_owned();
                let [namespace, service, level] = [namespace, service, level].map(|it| cut(&it, NAME_BYTES_MAX));
                let mut attributes = Vec::new();
                each_label(record, relabelled, &mut |name, value| {
                    let pair = || (cut(name, NAME_BYTES_MAX), cut(&String::from_utf8_lossy(value), NAME_BYTES_MAX));
                    attributes.extend((attributes.len() < ATTRIBUTES_MAX).then(pair));
                });
                let example = Example { text: cut(&text, TEXT_BYTES_MAX), level, namespace, service, attributes };
                sent.push(Sent { example, identity, is_error });
            });
        }
        sent
    }
}

impl Counter {
    fn count_original(
        &mut self,
        to: &mut Recipient,
        whole: &WholeFrame<'_>,
        chunk: Option<&Frame>,
        detail: Detail,
        flow: &mut Flow,
    ) -> Amount {
        let Recipient { id, active, past, format, .. } = to;
        let frame = whole.frame;
        let is_sampled = |past: &mut PastRules<Outlet>| past.at(frame.seq).is_some_and(|outlet| outlet.is_sampled);
        if frame.was_delivered(id) && past.as_mut().is_some_and(is_sampled) {
            return Amount::default();
        }
        let Some(outlet) = past.as_mut().map_or(Some(active), |past| past.of(frame)) else { return Amount::default() };

        let frames = undelivered(frame);
        let merged = outlet.merge(&frames[0]);
        let is_gateway = DestinationKind::class_of(id.kind()) == Some(DestinationClass::Gateway);
        let is_forwarded = is_gateway && chunk.is_some_and(|it| outlet.forwards(it));
        let routed = if is_forwarded {
            Routed { sent: frames.to_vec(), unwanted: Vec::new() }
        } else {
            outlet.route(merged.as_deref().unwrap_or(&frames))
        };
        let total = self.count(&routed.sent, &outlet.relabel, format, detail, flow);
        if detail != Detail::Causes || self.side != 0 {
            return total;
        }

        for part in routed.unwanted.iter().filter_map(|frame| self.whole.open(frame)) {
            let mut meter = format.meter(&part);
            part.stored().visit(&mut |record| {
                let amount = Amount::of(record, meter.measure(record, &mut |_, _| {}));
                for name in outlet.holders(record) {
                    flow.saving(name)[0] += amount;
                }
            });
        }
        if merged.is_some() {
            let unmerged = outlet.route(&frames).sent;
            let unmerged = self.count(&unmerged, &outlet.relabel, format, Detail::Senders, &mut Flow::default());
            add_sides(flow.saving(REPEATS), [unmerged, total]);
        }
        total
    }

    /// A copy was sent whatever the rules were. If a release has made it, its records are no longer held.
    fn count_copy(&mut self, to: &mut Recipient, whole: &WholeFrame<'_>, detail: Detail, flow: &mut Flow) -> Amount {
        let total = self.count(&undelivered(whole.frame), &Rules::default(), &mut to.format, detail, flow);
        let is_of_range = whole.decoded.intake_meta.received_at >= self.from_ns;
        if detail != Detail::Causes || self.side != 0 || to.active.is_sampled || !is_of_range {
            return total;
        }

        let outlets: Vec<&mut Outlet> = to.past.iter_mut().flat_map(PastRules::all).collect();
        let mut meter = to.format.meter(whole);
        whole.stored().visit(&mut |record| {
            let amount = Amount::of(record, meter.measure(record, &mut |_, _| {}));
            for name in outlets.iter().flat_map(|outlet| outlet.holders(record)).collect::<BTreeSet<_>>() {
                flow.saving(name)[1] += amount;
            }
        });
        total
    }

    /// Counts the frames that a destination gets.
    fn count(
        &mut self,
        frames: &[Frame],
        relabel: &Rules,
        format: &mut Format,
        detail: Detail,
        flow: &mut Flow,
    ) -> Amount {
        let Counter { signal, side, names, whole, key, pattern, .. } = self;
        let mut total = Amount::default();
        let mut arena = Arena::default();

        for part in frames.iter().filter_map(|frame| whole.open(frame)) {
            if *signal == Signal::Profiles {
                total += count_profile(&part, *side, flow);
            }

            let mut meter = format.meter(&part);
            each_sent(&part, relabel, &mut |record, relabelled| {
                arena.reset();
                let Facts { namespace, service, level, text, is_error } = &names.read(record, *signal, &arena);
                write_key(key, &[namespace, service]);
                let bytes = meter.measure(record, &mut |name, bytes| {
                    if detail == Detail::Causes {
                        flow.add_attribute(key, name, *side, bytes as u64);
                    }
                });
                let amount = Amount { errors: (*is_error).into(), ..Amount::of(record, bytes) };
                total += amount;
                flow.sender(key)[*side] += if detail == Detail::Series { Amount::default() } else { amount };

                let is_line = *signal == Signal::Logs;
                if is_line && detail != Detail::Senders {
                    with_message(record.record(), |message| start_of(message, pattern));
                }
                match detail {
                    Detail::Senders => {}
                    Detail::Causes if is_line => {
                        let mut columns = [0; 4];
                        columns[2 * *side..][..2].copy_from_slice(&[amount.records, amount.bytes]);
                        flow.patterns.add_columns([key, level, pattern], amount.records, &columns);
                    }
                    Detail::Causes => {
                        write_key(key, &[namespace, service, text]);
                        flow.row(key).amounts[*side] += amount;
                    }
                    Detail::Losses => {
                        write_key(key, &[namespace, service, level]);
                        key.push(SEPARATOR);
                        key.push_str(if is_line { pattern } else { head(text, NAME_BYTES_MAX) });
                        flow.messages.add(key, identity(record, level, &arena), text, *side, amount.records);
                        if *signal == Signal::Traces {
                            flow.parents.add(*side, span_ids(record, &arena));
                        }
                    }
                    Detail::Series => {
                        write_key(key, &[namespace, service, text]);
                        let (series, labels) = series_of(record, relabelled);
                        flow.add_series(key, *side, &series, &labels);
                    }
                }
            });
        }
        total
    }
}

/// Returns a hash of what stays the same when a stage changes the text or the labels of a record.
fn identity(record: &Stored<'_>, level: &str, arena: &Arena) -> u64 {
    let [_, span_id, _] = span_ids(record, arena);
    xxh3_64_with_seed(level.as_bytes(), xxh3_64_with_seed(span_id, record.time_ns()))
}

/// Returns the IDs of the trace, of the span and of its parent.
fn span_ids<'a>(record: &'a Stored<'_>, arena: &'a Arena) -> [&'a [u8]; 3] {
    let id = |field| if let Ok(Value::Id(id)) = record.record().field(field, arena) { id } else { &[] };
    [Field::TraceId, Field::SpanId, Field::ParentSpanId].map(id)
}

/// Calls `visit` for each record that `write_relabel` keeps, with the labels of a series if that applies to it.
fn each_sent(whole: &WholeFrame<'_>, relabel: &Rules, visit: &mut dyn FnMut(&Stored<'_>, Option<&LabelsBuilder>)) {
    if relabel.is_empty() || whole.decoded.kind != FrameKind::Series {
        return whole.stored().visit(&mut |record| visit(record, None));
    }

    let mut labels = LabelsBuilder::default();
    whole.stored().visit(&mut |record| {
        let arena = Arena::default();
        let name = record.record().field(Field::MetricName, &arena).and_then(|name| name.to_text(&arena));
        labels.clear();
        labels.set(NAME, &String::from_utf8_lossy(name.unwrap_or_default()));
        each_label(record, None, &mut |name, value| labels.set(name, &String::from_utf8_lossy(value)));
        if relabel.apply(&mut labels) {
            visit(record, Some(&labels));
        }
    });
}

fn each_label(record: &Stored<'_>, relabelled: Option<&LabelsBuilder>, visit: &mut dyn FnMut(&str, &[u8])) {
    let Some(labels) = relabelled else {
        return record.attributes(&mut |name, value| visit(&String::from_utf8_lossy(name), value));
    };
    for (name, value) in labels.iter().filter(|(name, _)| *name != NAME) {
        visit(name, value.as_bytes());
    }
}

/// Returns the hashes of the series of a record, and the names and the hashed values of its labels.
fn series_of(record: &Stored<'_>, relabelled: Option<&LabelsBuilder>) -> (Vec<u64>, Vec<(String, u64)>) {
    let identity = relabelled.map_or_else(|| record.identity(false), |labels| labels.finish().hash_of(|_| true));
    let series = (0..record.series() as u64).map(|number| xxh3_64_with_seed(&identity.to_le_bytes(), number));
    let mut labels = Vec::new();
    each_label(record, relabelled, &mut |name, value| {
        labels.push((head(name, NAME_BYTES_MAX).to_owned(), xxh3_64(value)))
    });
    (series.collect(), labels)
}

/// A profile is a whole frame, whose labels say where it comes from.
fn count_profile(whole: &WholeFrame<'_>, side: usize, flow: &mut Flow) -> Amount {
    let stored = whole.stored();
    let labels = &stored.intake_meta.enrichment;
    let label = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
    let mut key = String::new();
    write_key(&mut key, &[label("namespace"), label("service_name")]);
    let amount = Amount { records: whole.frame.items.into(), bytes: stored.raw.len() as u64, errors: 0 };
    flow.sender(&key)[side] += amount;
    amount
}
