//! The kinds of destinations, the section `send`, and a reference to the settings of a destination of any kind.
//!
//! Each kind is one row of the table below, from which these types are generated. Its settings implement
//! [`KindSettings`]. A kind is a string only in the WAL and in JSON.

mod settings;
mod table;

use crate::routing::{Routing, TenantChoice};
use crate::{Common, EdgeDestination, Loki, Offer, OtlpDestination, Pyroscope, RemoteWrite, Tenant};
use logs::chunk::FileLabels;
use model::signal::Signal;
use settings::KindSettings;
use std::fmt;
use std::sync::Arc;

// A row has the key below `send`, the name of the variant, and the type of the settings.
table::destination_kinds! {
    /// Destinations that receive logs through Loki's push API, by name.
    loki: Loki(Loki),
    /// Destinations that receive OTLP, such as Tempo or an OpenTelemetry Collector, by name.
    otlp: Otlp(OtlpDestination),
    /// Destinations that receive profiles through Pyroscope's push API, by name.
    pyroscope: Pyroscope(Pyroscope),
    /// Destinations that receive metrics through Prometheus remote write, by name.
    remote_write: RemoteWrite(RemoteWrite),
    /// Listeners from which Prometheus scrapes the metrics, by name (docs/guides/collecting-metrics.md).
    prometheus: Prometheus(Offer),
    /// Other gateways that receive records of any signal over QUIC, by name.
    edge: Edge(EdgeDestination),
}

impl DestinationKind {
    /// Whether it takes profiles that were received through Pyroscope's `/ingest`.
    pub fn takes_ingest(self) -> bool {
        match self {
            Self::Pyroscope | Self::Edge => true,
            Self::Loki | Self::Otlp | Self::RemoteWrite | Self::Prometheus => false,
        }
    }

    /// Whether its logs are encoded as Loki entries.
    pub fn takes_loki_entries(self) -> bool {
        match self {
            Self::Loki => true,
            Self::Otlp | Self::Pyroscope | Self::RemoteWrite | Self::Prometheus | Self::Edge => false,
        }
    }
}

impl fmt::Display for DestinationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl<'a> DestinationRef<'a> {
    pub fn common(self) -> &'a Common {
        self.settings().common()
    }

    /// The signals that the destination receives.
    pub fn signals(self) -> &'a [Signal] {
        self.settings().signals()
    }

    /// The destination's address with a scheme. It may contain credentials.
    pub fn url(self) -> String {
        self.settings().url()
    }

    /// The key and the value of its address, if `check` compares that with the gateway's own listeners.
    pub(crate) fn address_that_may_loop(self) -> Option<(&'static str, &'a str)> {
        match self {
            Self::Loki(to) => Some(("url", &to.url)),
            Self::Otlp(to) => Some(("endpoint", &to.endpoint)),
            Self::RemoteWrite(to) => Some(("url", &to.url)),
            Self::Pyroscope(to) => Some(("url", &to.url)),
            Self::Prometheus(_) | Self::Edge(_) => None,
        }
    }

    /// The options with which its logs are encoded, if it takes Loki entries.
    pub fn loki_options(self, files: Arc<FileLabels>) -> Option<logs::loki::Options> {
        match self {
            Self::Loki(to) => Some(to.encoder_options(files)),
            Self::Otlp(_) | Self::Pyroscope(_) | Self::RemoteWrite(_) | Self::Prometheus(_) | Self::Edge(_) => None,
        }
    }

    pub(crate) fn tenant_setting(self) -> Option<&'a Tenant> {
        self.settings().tenant()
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
        self.settings().series_writer()
    }

    /// Whether it takes scraped series, if it receives metrics.
    pub fn takes_series(self) -> bool {
        !matches!(self, DestinationRef::Otlp(to) if !to.series)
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
        if let Some(TenantChoice { rules, from, default, undecided, patience: _ }) = self.tenant_choice().cloned() {
            routing = Routing { rules, from, default, undecided, ..routing };
        }
        routing
    }
}

impl Destinations {
    /// Finds a destination by its id in the WAL, `KIND/NAME`.
    pub fn find(&self, id: &str) -> Option<DestinationRef<'_>> {
        let (kind, name) = id.split_once('/')?;
        self.all().find(|(known, to)| *known == name && to.kind().name() == kind).map(|(_, to)| to)
    }
}
