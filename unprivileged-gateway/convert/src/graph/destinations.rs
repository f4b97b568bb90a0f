//! The destinations of the graph.

use super::{Section, Signal, SourceName, Tests, words};
use crate::names::free_name;
use crate::source::Position;
use crate::yaml_output::Map;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DestinationKind {
    Loki,
    RemoteWrite,
    Otlp,
    Pyroscope,
    /// A listener that offers series for scraping.
    Prometheus,
    Archive,
    Kafka,
}

impl DestinationKind {
    /// Returns its key below `send`.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            DestinationKind::Loki => "loki",
            DestinationKind::RemoteWrite => "remote_write",
            DestinationKind::Otlp => "otlp",
            DestinationKind::Pyroscope => "pyroscope",
            DestinationKind::Prometheus => "prometheus",
            DestinationKind::Archive => "archive",
            DestinationKind::Kafka => "kafka",
        }
    }

    /// Whether its key `signals` says what it gets.
    pub(crate) const fn lists_signals(self) -> bool {
        matches!(self, DestinationKind::Otlp | DestinationKind::Archive | DestinationKind::Kafka)
    }
}

/// Identifies a destination. It is displayed as the path of its section.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DestinationId {
    pub(crate) kind: DestinationKind,
    pub(crate) name: String,
}

impl fmt::Display for DestinationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "send.{}.{}", self.kind.key(), self.name)
    }
}

#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) id: DestinationId,
    /// The position of the old part, by which flows refer to it. One part may become several destinations.
    pub(crate) at: Position,
    pub(crate) section: Section,
    pub(crate) signals: Vec<Signal>,
    /// Whether it gets scraped and written series, which OTLP destinations do not by default.
    pub(crate) has_series: bool,
    /// The keys with the address of each signal, if they differ.
    pub(crate) addresses: Vec<(Signal, Map)>,
    /// Whether it also got data from parts that the operator has to convert manually.
    pub(crate) is_open: bool,
    /// The conditions of its `where`, with one for each field at most.
    pub(crate) tests: Tests,
    /// The percentage of the traces that it gets.
    pub(crate) trace_percent: Option<String>,
}

impl Destination {
    /// Returns a destination for all that its kind takes. One that lists its signals has none yet.
    pub(crate) fn new(kind: DestinationKind, name: &str, at: Position, keys: Map) -> Destination {
        let signals = match kind {
            DestinationKind::Loki => vec![Signal::Logs],
            DestinationKind::RemoteWrite | DestinationKind::Prometheus => vec![Signal::Metrics],
            DestinationKind::Pyroscope => vec![Signal::Profiles],
            DestinationKind::Otlp | DestinationKind::Archive | DestinationKind::Kafka => Vec::new(),
        };
        Destination {
            id: DestinationId { kind, name: name.to_owned() },
            at,
            section: Section::new(keys),
            signals,
            has_series: !kind.lists_signals(),
            addresses: Vec::new(),
            is_open: false,
            tests: Tests::new(),
            trace_percent: None,
        }
    }

    pub(crate) fn keys(&mut self) -> &mut Map {
        &mut self.section.keys
    }

    /// Gives each of its signals keys of its own, unless they are the same for all.
    pub(crate) fn put_by_signal(&mut self, by_signal: Vec<(Signal, Map)>) {
        let Some((_, first)) = by_signal.first() else { return };
        self.keys().add(first);
        if by_signal.iter().any(|(_, keys)| keys != first) {
            self.addresses = by_signal;
        }
    }

    /// Returns a copy for some of its signals.
    pub(crate) fn limited_to(&self, signals: Vec<Signal>) -> Destination {
        let has_series = self.has_series && signals.contains(&Signal::Metrics);
        let mut copy = Destination { signals, has_series, ..self.clone() };
        if !copy.signals.contains(&Signal::Traces) {
            copy.keys().remove("tail_sampling");
            copy.keys().remove("key_by_trace");
        }
        copy
    }

    /// Returns whether records of this signal and source may meet its conditions.
    pub(crate) fn may_get(&self, signal: Signal, source: &SourceName) -> bool {
        let name = source.to_string();
        let mut on_source = self.tests.iter().filter(|test| test.field == "source");
        self.signals.contains(&signal)
            && on_source.all(|test| words(&test.regex).is_some_and(|names| names.contains(&name)) != test.is_negated)
    }
}

/// The destinations in the order of their creation.
#[derive(Clone, Default)]
pub(crate) struct Destinations {
    all: Vec<Destination>,
    names: BTreeMap<DestinationKind, BTreeSet<String>>,
}

impl Destinations {
    pub(crate) fn all(&self) -> &[Destination] {
        &self.all
    }

    /// The caller must not change the IDs.
    pub(crate) fn all_mut(&mut self) -> &mut [Destination] {
        &mut self.all
    }

    pub(crate) fn of(&self, kind: DestinationKind) -> impl Iterator<Item = &Destination> {
        self.all.iter().filter(move |destination| destination.id.kind == kind)
    }

    /// Adds a destination, and numbers its name if another one has it. Returns its ID.
    pub(crate) fn add(&mut self, mut destination: Destination) -> DestinationId {
        let names = self.names.entry(destination.id.kind).or_default();
        destination.id.name = free_name(&destination.id.name, names.len(), |name| names.contains(name));
        names.insert(destination.id.name.clone());
        let id = destination.id.clone();
        self.all.push(destination);
        id
    }
}
