//! Passes the records of one signal through the destinations of one side, and counts what each of them gets.

use super::examples::{Example, Sent};
use super::plan::Outlet;
use super::sums::{Amount, Flow, SEPARATOR};
use crate::instance::NAME_BYTES_MAX;
use crate::patterns::start_of;
use crate::value::head;
use expression::{Arena, Draft, Field, Name, Value};
use model::envelope::FrameKind;
use model::labels::{LabelsBuilder, NAME};
use model::signal::Signal;
use process::FrameFields;
use process::route::Target;
use process::stored::Stored;
use std::borrow::Cow;
use std::collections::BTreeMap;
use store::reader::repeats::{Occurrence, Window};
use store::reader::whole::WholeFrame;
use store::release::is_copy;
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
    /// The amount of each sender.
    Senders,
    /// Also that of each pattern or name.
    Causes,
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

pub(super) struct Pass {
    signal: Signal,
    side: usize,
    names: Names,
    outlets: Vec<(Outlet, Window)>,
    key: String,
    pattern: String,
}

impl Pass {
    pub(super) fn new(signal: Signal, side: usize, outlets: Vec<Outlet>) -> Pass {
        let outlets = outlets.into_iter().map(|outlet| (outlet, Window::default())).collect();
        Pass { signal, side, names: Names::of(signal), outlets, key: String::new(), pattern: String::new() }
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = &str> {
        self.outlets.iter().map(|(outlet, _)| outlet.id.as_str())
    }

    /// Counts a frame, and returns what each destination gets of it.
    pub(super) fn count(
        &mut self,
        whole: &WholeFrame<'_>,
        detail: Detail,
        flows: &mut Flows,
    ) -> BTreeMap<String, Amount> {
        let Pass { signal, side, names, outlets, key, pattern } = self;
        let mut totals = BTreeMap::new();
        let mut arena = Arena::default();
        for (outlet, window) in outlets.iter_mut().filter(|(outlet, _)| outlet.takes(whole)) {
            let flow = flows.entry(outlet.id.to_string()).or_default();
            let total: &mut Amount = totals.entry(outlet.id.to_string()).or_default();
            if *signal == Signal::Profiles {
                *total += count_profile(outlet, whole, *side, flow);
            }
            outlet.visit(whole, window, &mut |record, relabelled| {
                arena.reset();
                let facts = names.read(record, *signal, &arena);
                let Facts { namespace, service, level, text, is_error } = &facts;
                let amount =
                    Amount { records: record.items().into(), bytes: record.bytes() as u64, errors: (*is_error).into() };
                *total += amount;
                write_key(key, &[namespace, service]);
                flow.sender(key)[*side] += if detail == Detail::Series { Amount::default() } else { amount };
                match (detail, *signal) {
                    (Detail::Senders, _) => {}
                    (Detail::Causes, Signal::Logs) => {
                        let mut columns = [0; 4];
                        columns[2 * *side..][..2].copy_from_slice(&[amount.records, amount.bytes]);
                        start_of(text, pattern);
                        flow.patterns.add_columns([key, level, pattern], amount.bytes, &columns);
                    }
                    (Detail::Causes, _) => {
                        write_key(key, &[namespace, service, text]);
                        flow.row(key).amounts[*side] += amount;
                    }
                    (Detail::Series, _) => {
                        write_key(key, &[namespace, service, text]);
                        let (series, labels) = series_of(record, relabelled);
                        flow.add_series(key, *side, &series, &labels);
                    }
                }
            });
        }
        totals
    }

    /// Returns the records of a frame that one destination gets, as if it had sent none before.
    pub(super) fn sent(&self, whole: &WholeFrame<'_>, destination: &str) -> Vec<Sent> {
        let mut sent = Vec::new();
        let outlets = self.outlets.iter().map(|(outlet, _)| outlet);
        for outlet in outlets.filter(|outlet| outlet.id.as_str() == destination && outlet.takes(whole)) {
            outlet.visit(whole, &mut Window::default(), &mut |record, relabelled| {
                let arena = Arena::default();
                let Facts { namespace, service, level, text, is_error } = self.names.read(record, self.signal, &arena);
                let cut = |text: &str, max| head(text, max).to_owned();
                let [namespace, service, level] = [namespace, service, level].map(|it| cut(&it, NAME_BYTES_MAX));
                let mut attributes = Vec::new();
                each_label(record, relabelled, &mut |name, value| {
                    let pair = || (cut(name, NAME_BYTES_MAX), cut(&String::from_utf8_lossy(value), NAME_BYTES_MAX));
                    attributes.extend((attributes.len() < ATTRIBUTES_MAX).then(pair));
                });
                let example = Example { text: cut(&text, TEXT_BYTES_MAX), level, namespace, service, attributes };
                sent.push(Sent { example, is_error });
            });
        }
        sent
    }
}

impl Outlet {
    fn takes(&self, whole: &WholeFrame<'_>) -> bool {
        let frame = whole.frame;
        if is_copy(frame) {
            return whole.decoded.intake_meta.released.as_deref() == Some(self.id.as_str());
        }
        // A frame that a leaving member has delivered counts where it is stored now.
        let is_excluded = frame.is_done(&self.id) && !frame.was_delivered(&self.id);
        !is_excluded && !self.is_sampled && (self.takes_series || whole.decoded.kind != FrameKind::Series)
    }

    /// Calls `visit` for each record that is sent, with the labels of a series if `write_relabel` applies to it.
    fn visit(
        &self,
        whole: &WholeFrame<'_>,
        window: &mut Window,
        visit: &mut dyn FnMut(&Stored<'_>, Option<&LabelsBuilder>),
    ) {
        let is_released = whole.decoded.intake_meta.released.is_some() && !self.is_sampled;
        let repeats = self.repeats.as_ref().filter(|_| !is_released);
        if let Some(repeats) = repeats {
            repeats.take_ended(window, whole.frame);
        }
        let is_relabelled = !self.relabel.is_empty() && whole.decoded.kind == FrameKind::Series;
        let mut labels = LabelsBuilder::default();
        whole.stored().visit(&mut |record| {
            let is_repeat = repeats.is_some_and(|it| it.note(window, record, whole.frame).0 == Occurrence::Later);
            if is_repeat || !is_released && !self.route.wants(record.record()) {
                return;
            }
            if !is_relabelled {
                return visit(record, None);
            }
            let arena = Arena::default();
            let name = record.record().field(Field::MetricName, &arena).and_then(|name| name.to_text(&arena));
            labels.clear();
            labels.set(NAME, &String::from_utf8_lossy(name.unwrap_or_default()));
            each_label(record, None, &mut |name, value| labels.set(name, &String::from_utf8_lossy(value)));
            if self.relabel.apply(&mut labels) {
                visit(record, Some(&labels));
            }
        });
    }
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
fn count_profile(outlet: &Outlet, whole: &WholeFrame<'_>, side: usize, flow: &mut Flow) -> Amount {
    let stored = whole.stored();
    let labels = &stored.intake_meta.enrichment;
    if outlet.route.of_labels(FrameFields::of(stored.source, stored.intake_meta), labels) == Target::Unwanted {
        return Amount::default();
    }
    let label = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
    let mut key = String::new();
    write_key(&mut key, &[label("namespace"), label("service_name")]);
    let amount = Amount { records: whole.frame.items.into(), bytes: stored.raw.len() as u64, errors: 0 };
    flow.sender(&key)[side] += amount;
    amount
}
