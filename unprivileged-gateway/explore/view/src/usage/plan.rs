//! Describes a change of the rules so that every node can apply it to its own.

use config::{Config, DestinationRef, HoldBack, Relabel, Repeats, Routing, Stage};
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use store::release::AppliedRules;
use xxhash_rust::xxh3::xxh3_64;

/// The settings of a destination that decide which records it gets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Delivery {
    pub(super) signals: Vec<Signal>,
    pub(super) routing: Routing,
    pub(super) write_relabel: Vec<Relabel>,
    pub(super) takes_series: bool,
    pub(super) samples_traces: bool,
}

impl Delivery {
    /// Returns the destination as it was with other rules.
    pub(super) fn with(&self, rules: &AppliedRules) -> Delivery {
        Delivery {
            routing: rules.routing(),
            write_relabel: rules.write_relabel.clone(),
            samples_traces: rules.samples_traces,
            ..self.clone()
        }
    }
}

/// The destinations by `KIND/NAME`.
pub(super) type Deliveries = BTreeMap<String, Delivery>;

/// A preview of a stage that drops records counts all stored records under this name, as if it were a destination.
pub(super) const STORAGE: &str = "storage/wal";

pub(super) fn deliveries(config: &Config) -> Deliveries {
    let delivery = |to: DestinationRef<'_>| Delivery {
        signals: to.signals().to_vec(),
        routing: to.routing(),
        write_relabel: to.facts().series_writer.map(|to| to.write_relabel.clone()).unwrap_or_default(),
        takes_series: to.takes_series(),
        samples_traces: to.facts().tail_sampling.is_some(),
    };
    let open = config.send.all().filter(|(_, to)| to.common().intake);
    open.map(|(name, to)| (format!("{}/{name}", to.kind()), delivery(to))).collect()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The stages that the stored records have not passed.
    pub process: Vec<Stage>,
    /// Further rules of `hold_back`, by destination and name, and the new `repeats` of destinations.
    pub hold_back: BTreeMap<String, BTreeMap<String, HoldBack>>,
    pub repeats: BTreeMap<String, Repeats>,
    /// For a change of a whole file, a hash of the rules that it replaces, and all its destinations.
    replaces: Option<(u64, Deliveries)>,
}

fn fingerprint(config: &Config) -> u64 {
    xxh3_64(&serde_json::to_vec(&(&config.process, deliveries(config))).unwrap_or_default())
}

impl Change {
    /// Returns `None` if the two have the same destinations and `new` has no further stage.
    pub fn between(old: &Config, new: &Config) -> Option<Change> {
        let process: Vec<Stage> = new.process.iter().filter(|stage| !old.process.contains(stage)).cloned().collect();
        let has_changed = !process.is_empty() || deliveries(old) != deliveries(new);
        has_changed.then(|| Change {
            process,
            replaces: Some((fingerprint(old), deliveries(new))),
            ..Change::default()
        })
    }

    /// Whether a configuration has all stages and rules of this change, with the same settings.
    pub fn is_part_of(&self, config: &Config) -> bool {
        let active = deliveries(config);
        self.process.iter().all(|stage| config.process.contains(stage))
            && self.hold_back.keys().chain(self.repeats.keys()).all(|id| active.contains_key(id))
            && self.apply(&active) == active
    }

    /// A file is that of the nodes which have the same rules as the node that got it.
    pub(super) fn applies_to(&self, config: &Config) -> bool {
        self.replaces.as_ref().is_none_or(|(old, _)| *old == fingerprint(config))
    }

    /// Whether the stages also get the frames of other gateways, because those get the same change.
    pub(super) fn is_everywhere(&self) -> bool {
        self.replaces.is_none()
    }

    pub(super) fn apply(&self, old: &Deliveries) -> Deliveries {
        let mut new = self.replaces.as_ref().map_or(old, |(_, new)| new).clone();
        for (id, delivery) in &mut new {
            delivery.routing.hold_back.extend(self.hold_back.get(id).cloned().unwrap_or_default());
            delivery.routing.repeats = self.repeats.get(id).cloned().or(delivery.routing.repeats.take());
            // Only the active policies have made copies of spans.
            delivery.samples_traces = old.get(id).is_some_and(|old| old.samples_traces);
        }
        new
    }

    /// Says what the stages of the change do to the records that are stored already.
    pub(super) fn note_on_stored_records(&self) -> Option<&'static str> {
        if self.process.iter().any(|stage| !stage.fingerprints().is_empty()) {
            return Some(
                "Stored records pass a new `redact` or `delete` when they are sent, and no other new stage. Searches \
                 show them unchanged until `gateway wal purge` deletes them.",
            );
        }
        (!self.process.is_empty()).then_some("The stages apply to new records. Stored ones are sent as they are.")
    }

    /// Returns the destination [`STORAGE`] if the change drops records.
    pub(super) fn storage(&self) -> Option<(String, Delivery)> {
        let dropping = self.process.iter().filter(|stage| stage.drop.is_some() || stage.sample.is_some());
        let signals: Vec<Signal> = dropping.flat_map(|stage| stage.signal.iter()).collect();
        let delivery = Delivery {
            signals,
            routing: Routing::default(),
            write_relabel: Vec::new(),
            takes_series: true,
            samples_traces: false,
        };
        (!delivery.signals.is_empty()).then(|| (STORAGE.to_owned(), delivery))
    }

    /// Returns the signals whose figures it may change.
    pub(super) fn signals(&self, old: &Deliveries) -> BTreeSet<Signal> {
        let new = self.apply(old);
        let changed = old.iter().chain(&new).filter(|(id, _)| old.get(*id) != new.get(*id));
        let mut signals: BTreeSet<Signal> = changed.flat_map(|(_, delivery)| delivery.signals.clone()).collect();
        signals.extend(self.process.iter().flat_map(|stage| stage.signal.iter()));
        signals.extend(self.process.iter().any(|stage| stage.metric.is_some()).then_some(Signal::Metrics));
        signals
    }
}
