//! The kinds of destinations, the section `send`, and a reference to the settings of a destination of any kind.
//!
//! A kind is a string only in the WAL and in JSON. Everywhere else it is one of these enums, so the compiler finds each
//! place that a new backend has to handle.

use crate::destination::{push_url, url_of};
use crate::routing::{Routing, TenantChoice};
use crate::{Common, EdgeDestination, Loki, Offer, OtlpDestination, Pyroscope, RemoteWrite, Tenant};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The protocol of a destination, which is its key below `send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DestinationKind {
    Loki,
    Otlp,
    Pyroscope,
    RemoteWrite,
    Prometheus,
    Edge,
}

impl DestinationKind {
    const ALL: [DestinationKind; 6] =
        [Self::Loki, Self::Otlp, Self::Pyroscope, Self::RemoteWrite, Self::Prometheus, Self::Edge];

    /// The key below `send`, which is also the first part of a destination's id in the WAL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Loki => "loki",
            Self::Otlp => "otlp",
            Self::Pyroscope => "pyroscope",
            Self::RemoteWrite => "remote_write",
            Self::Prometheus => "prometheus",
            Self::Edge => "edge",
        }
    }

    /// Returns `None` for readers of the WAL that are not configured below `send`, such as the local view.
    pub fn from_name(name: &str) -> Option<DestinationKind> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for DestinationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The settings of one destination.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DestinationRef<'a> {
    Loki(&'a Loki),
    Otlp(&'a OtlpDestination),
    Pyroscope(&'a Pyroscope),
    RemoteWrite(&'a RemoteWrite),
    Prometheus(&'a Offer),
    Edge(&'a EdgeDestination),
}

/// Owns the settings of one destination.
#[derive(Clone, Debug, PartialEq)]
pub enum DestinationSettings {
    Loki(Loki),
    Otlp(OtlpDestination),
    Pyroscope(Pyroscope),
    RemoteWrite(RemoteWrite),
    Prometheus(Box<Offer>),
    Edge(EdgeDestination),
}

impl DestinationSettings {
    pub fn as_ref(&self) -> DestinationRef<'_> {
        match self {
            Self::Loki(to) => DestinationRef::Loki(to),
            Self::Otlp(to) => DestinationRef::Otlp(to),
            Self::Pyroscope(to) => DestinationRef::Pyroscope(to),
            Self::RemoteWrite(to) => DestinationRef::RemoteWrite(to),
            Self::Prometheus(to) => DestinationRef::Prometheus(to),
            Self::Edge(to) => DestinationRef::Edge(to),
        }
    }
}

impl<'a> DestinationRef<'a> {
    pub fn to_settings(self) -> DestinationSettings {
        match self {
            Self::Loki(to) => DestinationSettings::Loki(to.clone()),
            Self::Otlp(to) => DestinationSettings::Otlp(to.clone()),
            Self::Pyroscope(to) => DestinationSettings::Pyroscope(to.clone()),
            Self::RemoteWrite(to) => DestinationSettings::RemoteWrite(to.clone()),
            Self::Prometheus(to) => DestinationSettings::Prometheus(Box::new(to.clone())),
            Self::Edge(to) => DestinationSettings::Edge(to.clone()),
        }
    }

    pub fn kind(self) -> DestinationKind {
        match self {
            Self::Loki(_) => DestinationKind::Loki,
            Self::Otlp(_) => DestinationKind::Otlp,
            Self::Pyroscope(_) => DestinationKind::Pyroscope,
            Self::RemoteWrite(_) => DestinationKind::RemoteWrite,
            Self::Prometheus(_) => DestinationKind::Prometheus,
            Self::Edge(_) => DestinationKind::Edge,
        }
    }

    pub fn common(self) -> &'a Common {
        match self {
            Self::Loki(to) => &to.common,
            Self::Otlp(to) => &to.common,
            Self::Pyroscope(to) => &to.common,
            Self::RemoteWrite(to) => &to.common,
            Self::Prometheus(to) => &to.writer.common,
            Self::Edge(to) => &to.common,
        }
    }

    /// The signals that the destination receives.
    pub fn signals(self) -> &'a [Signal] {
        match self {
            Self::Loki(_) => &[Signal::Logs],
            Self::Otlp(to) => &to.signals,
            Self::Pyroscope(_) => &[Signal::Profiles],
            Self::RemoteWrite(_) | Self::Prometheus(_) => &[Signal::Metrics],
            Self::Edge(to) => &to.signals,
        }
    }

    /// The destination's address with a scheme. It may contain credentials.
    pub fn url(self) -> String {
        match self {
            Self::Loki(to) => to.url.clone(),
            Self::Otlp(to) => url_of(to),
            Self::Pyroscope(to) => push_url(to),
            Self::RemoteWrite(to) => to.url.clone(),
            Self::Prometheus(to) => to.writer.url.clone(),
            Self::Edge(to) => format!("quic://{}", to.endpoint),
        }
    }

    pub(crate) fn tenant_setting(self) -> Option<&'a Tenant> {
        match self {
            Self::Loki(to) => to.tenant.as_ref(),
            Self::Otlp(to) => to.tenant.as_ref(),
            Self::Pyroscope(to) => to.tenant.as_ref(),
            Self::RemoteWrite(to) => to.tenant.as_ref(),
            Self::Prometheus(_) | Self::Edge(_) => None,
        }
    }

    /// The tenant of requests that have no other: the only one, or the default.
    pub fn tenant(self) -> Option<&'a str> {
        self.tenant_setting().map(|tenant| match tenant {
            Tenant::Fixed(name) => name.as_str(),
            Tenant::Chosen(choice) => &choice.default,
        })
    }

    /// The settings with which series are encoded for it, if it takes remote write.
    pub fn series_writer(self) -> Option<&'a RemoteWrite> {
        match self {
            Self::RemoteWrite(to) => Some(to),
            Self::Prometheus(to) => Some(&to.writer),
            Self::Loki(_) | Self::Otlp(_) | Self::Pyroscope(_) | Self::Edge(_) => None,
        }
    }

    pub fn tail_sampling(self) -> Option<&'a crate::TailSampling> {
        if let DestinationRef::Otlp(to) = self { to.tail_sampling.as_ref() } else { None }
    }

    pub fn tenant_choice(self) -> Option<&'a TenantChoice> {
        if let Some(Tenant::Chosen(choice)) = self.tenant_setting() { Some(choice) } else { None }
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
        if let Some(TenantChoice { rules, from, default, patience: _ }) = self.tenant_choice().cloned() {
            routing = Routing { rules, from, default, ..routing };
        }
        routing
    }
}

/// The destinations that records are delivered to, by kind and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Destinations {
    /// Destinations that receive logs through Loki's push API, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub loki: BTreeMap<String, Loki>,
    /// Destinations that receive OTLP, such as Tempo or an OpenTelemetry Collector, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub otlp: BTreeMap<String, OtlpDestination>,
    /// Destinations that receive profiles through Pyroscope's push API, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pyroscope: BTreeMap<String, Pyroscope>,
    /// Destinations that receive metrics through Prometheus remote write, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub remote_write: BTreeMap<String, RemoteWrite>,
    /// Listeners from which Prometheus scrapes the metrics, by name (docs/reference/otlp-and-prometheus.md).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prometheus: BTreeMap<String, Offer>,
    /// Other gateways that receive records of any signal over QUIC, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub edge: BTreeMap<String, EdgeDestination>,
}

impl Destinations {
    /// Returns every destination with its name.
    pub fn all(&self) -> impl Iterator<Item = (&String, DestinationRef<'_>)> {
        let Destinations { loki, otlp, pyroscope, remote_write, prometheus, edge } = self;
        (loki.iter().map(|(name, to)| (name, DestinationRef::Loki(to))))
            .chain(otlp.iter().map(|(name, to)| (name, DestinationRef::Otlp(to))))
            .chain(pyroscope.iter().map(|(name, to)| (name, DestinationRef::Pyroscope(to))))
            .chain(remote_write.iter().map(|(name, to)| (name, DestinationRef::RemoteWrite(to))))
            .chain(prometheus.iter().map(|(name, to)| (name, DestinationRef::Prometheus(to))))
            .chain(edge.iter().map(|(name, to)| (name, DestinationRef::Edge(to))))
    }

    /// Finds a destination by its id in the WAL, `KIND/NAME`.
    pub fn find(&self, id: &str) -> Option<DestinationRef<'_>> {
        let (kind, name) = id.split_once('/')?;
        self.all().find(|(known, to)| *known == name && to.kind().name() == kind).map(|(_, to)| to)
    }
}
