//! The kinds of destinations, the section `send`, and a reference to the settings of a destination of any kind.
//!
//! Each kind is one file, and one row of the table below, from which these types are generated. Its settings implement
//! [`KindSettings`]. A kind is a string only in the WAL and in JSON.

pub mod archive;
mod checks;
pub mod edge;
pub mod kafka;
pub mod loki;
pub mod otlp;
pub mod prometheus;
pub mod pyroscope;
pub mod remote_write;
mod settings;
mod table;

pub use settings::{Facts, KindFacts};

use crate::checker::Checker;
use crate::routing::{Routing, TenantChoice};
use crate::{Common, CredentialSecret, TailSampling, Tenant};
use logs::chunk::FileLabels;
use model::destination::DestinationClass;
use model::signal::Signal;
use settings::KindSettings;
use std::fmt;
use std::sync::Arc;

// A row has the key below `send`, the name of the variant, and the type of the settings.
table::destination_kinds! {
    /// Destinations that receive logs through Loki's push API, by name.
    loki: Loki(loki::Loki),
    /// Destinations that receive OTLP, such as Tempo or an OpenTelemetry Collector, by name.
    otlp: Otlp(otlp::OtlpDestination),
    /// Destinations that receive profiles through Pyroscope's push API, by name.
    pyroscope: Pyroscope(pyroscope::Pyroscope),
    /// Destinations that receive metrics through Prometheus remote write, by name.
    remote_write: RemoteWrite(remote_write::RemoteWrite),
    /// Listeners from which Prometheus scrapes the metrics, by name (docs/guides/collecting-metrics.md).
    prometheus: Prometheus(prometheus::Offer),
    /// Other gateways that receive records of any signal over QUIC, by name.
    edge: Edge(edge::EdgeDestination),
    /// Archives of log lines and spans in Azure Blob Storage, S3 or a directory, by name (docs/guides/archive.md).
    archive: Archive(archive::Archive),
    /// Kafka clusters and namespaces of Azure Event Hubs, by name (docs/guides/kafka.md).
    kafka: Kafka(kafka::KafkaDestination),
}

impl DestinationKind {
    /// Returns the class of the kind with this name, or `None` for a reader of the WAL that is not below `send`.
    pub fn class_of(name: &str) -> Option<DestinationClass> {
        DestinationKind::from_name(name).map(|kind| kind.facts().class)
    }
}

impl fmt::Display for DestinationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl<'a> DestinationRef<'a> {
    pub fn facts(self) -> Facts<'a> {
        self.settings().facts()
    }

    pub fn class(self) -> DestinationClass {
        self.kind().facts().class
    }

    pub fn is_gateway(self) -> bool {
        self.class() == DestinationClass::Gateway
    }

    pub(crate) fn check(self, checker: &mut Checker<'_>, path: &str) {
        self.settings().check(checker, path);
    }

    pub fn common(self) -> &'a Common {
        self.facts().common
    }

    /// Returns the secrets of its credential, and those that only its kind has.
    pub fn secrets(self) -> Vec<CredentialSecret> {
        [self.common().credential.secrets(), self.settings().own_secrets()].concat()
    }

    /// The signals that the destination receives.
    pub fn signals(self) -> &'a [Signal] {
        self.facts().signals
    }

    /// The destination's address with a scheme. It may contain credentials.
    pub fn url(self) -> String {
        self.settings().url()
    }

    /// The options with which its logs are encoded, if it takes Loki entries.
    pub fn loki_options(self, files: Arc<FileLabels>) -> Option<logs::loki::Options> {
        self.facts().loki.map(|loki| loki.encoder_options(files))
    }

    /// The tenant of requests that have no other: the only one, or the default.
    pub fn tenant(self) -> Option<&'a str> {
        self.facts().tenant.map(|tenant| match tenant {
            Tenant::Fixed(name) => name.as_str(),
            Tenant::Chosen(choice) => &choice.default,
        })
    }

    /// Whether it takes scraped series, if it receives metrics.
    pub fn takes_series(self) -> bool {
        self.kind().facts().takes_series || self.facts().asks_for_series
    }

    pub fn tenant_choice(self) -> Option<&'a TenantChoice> {
        if let Some(Tenant::Chosen(choice)) = self.facts().tenant { Some(choice) } else { None }
    }

    pub fn routing(self) -> Routing {
        let common = self.common();
        let mut routing = Routing {
            selector: common.selector.clone(),
            release_ignores: common.release_ignores.clone(),
            hold_back: common.hold_back.clone(),
            repeats: common.repeats.clone(),
            ..Routing::default()
        };
        if let Some(TenantChoice { rules, from, default, undecided, patience: _ }) = self.tenant_choice().cloned() {
            routing = Routing { rules, from, default, undecided, ..routing };
        }
        routing
    }
}

impl Destinations {
    /// Returns the other gateways, by name.
    pub fn gateways(&self) -> impl Iterator<Item = (&String, &edge::EdgeDestination)> {
        self.all().filter_map(|(name, to)| Some((name, to.facts().gateway?)))
    }

    /// Returns the listeners for metrics, by name.
    pub fn offers(&self) -> impl Iterator<Item = (&String, &prometheus::Offer)> {
        self.all().filter_map(|(name, to)| Some((name, to.facts().offer?)))
    }

    /// Returns the destinations with tail sampling, by name.
    pub fn sampled(&self) -> impl Iterator<Item = (&String, DestinationRef<'_>, &TailSampling)> {
        self.all().filter_map(|(name, to)| Some((name, to, to.facts().tail_sampling?)))
    }

    /// Finds a destination by its id in the WAL, `KIND/NAME`.
    pub fn find(&self, id: &str) -> Option<DestinationRef<'_>> {
        let (kind, name) = id.split_once('/')?;
        self.all().find(|(known, to)| *known == name && to.kind().name() == kind).map(|(_, to)| to)
    }
}
