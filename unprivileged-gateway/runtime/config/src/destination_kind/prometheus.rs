//! Settings of `send.prometheus`: metrics that a Prometheus scrapes from the gateway.
//!
//! Such a destination is delivered to like one of remote write, whose receiver is a table in this process.

use super::settings::{Facts, KindFacts, KindSettings};
use crate::checker::Checker;
use crate::checker::names::is_label;
use crate::destination::{Common, OnRemove};
use crate::receiver::{Access, Receiver};
use crate::unit::{self, AddressText, DurationText};
use crate::yaml_tree::join;
use crate::{Auth, Conditions, HoldBack, Otlp, OtlpTranslation, Relabel, RemoteWrite, RemoteWriteLimits, ServerTls};
use metrics::offer::{Limits, PageOptions};
use metrics::translate::StartZeros;
use model::destination::{DestinationClass, ExportProtocol};
use model::names::Names;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The path at which the series are shown.
pub const OFFER_PATH: &str = "/metrics";
/// The range of `expire_after`.
const EXPIRE_MIN: Duration = Duration::from_secs(1);
const EXPIRE_MAX: Duration = Duration::from_secs(366 * 86_400);
/// The port that the Collector's exporter usually has.
const PORT: u16 = 8889;
const CONNECTIONS_MAX: u32 = 64;
/// Large requests keep the series of a histogram together.
const REQUEST_SAMPLES_MAX: u32 = 50_000;

/// A listener from which Prometheus scrapes the last value of each series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OfferSettings {
    /// The address to listen on. The series are at `/metrics`.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication of scrapers. It is required unless the listener is on loopback.
    #[serde(skip_serializing_if = "Auth::is_unset")]
    pub auth: Auth,
    /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cleartext: bool,
    /// A word that is put before the name of each metric, followed by `_`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// How long a series is shown after its last sample, at least 1s.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub expire_after: Duration,
    /// The maximum number of series. The samples of further ones are dropped and counted.
    pub max_series: u32,
    /// Show the time of each sample. Otherwise Prometheus uses the time of its scrape.
    pub timestamps: bool,
    /// The resource attributes of OTLP that become labels of every series. `"*"` stands for all of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_attributes: Vec<String>,
    /// The resource attributes that are always added to `instance`, to distinguish resources that differ only in them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instance_attributes: Vec<String>,
    /// Labels to add to every series. A series' own label of the same name takes precedence.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// Relabelling rules that are applied after `external_labels`, and before `prefix`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write_relabel: Vec<Relabel>,
    /// Restricts the destination to the records that meet these conditions, which are written as in `process`. If not
    /// set, the destination gets all records.
    #[serde(rename = "where", skip_serializing_if = "Conditions::is_empty")]
    pub selector: Conditions,
    /// Rules for the metrics that are not shown, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hold_back: BTreeMap<String, HoldBack>,
}

impl Default for OfferSettings {
    fn default() -> OfferSettings {
        OfferSettings {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)),
            tls: None,
            auth: Auth::Unset,
            allow_cleartext: false,
            prefix: None,
            expire_after: Duration::from_secs(300),
            max_series: 200_000,
            timestamps: false,
            resource_attributes: Vec::new(),
            instance_attributes: Vec::new(),
            external_labels: BTreeMap::new(),
            write_relabel: Vec::new(),
            selector: Conditions::default(),
            hold_back: BTreeMap::new(),
        }
    }
}

/// A listener from which Prometheus scrapes the last value of each series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "OfferSettings", into = "OfferSettings")]
#[schemars(with = "OfferSettings")]
pub struct Offer {
    pub settings: OfferSettings,
    /// The settings with which its series are written to the table.
    pub writer: RemoteWrite,
}

impl KindSettings for Offer {
    fn kind_facts() -> KindFacts {
        let why_no_replay = Some("it shows only the newest sample of each series");
        KindFacts { class: DestinationClass::Listener, takes_series: true, why_no_replay, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            protocol: ExportProtocol::RemoteWrite,
            series_writer: Some(&self.writer),
            offer: Some(self),
            ..Facts::new(&self.writer.common, &[Signal::Metrics])
        }
    }

    fn url(&self) -> String {
        self.writer.url.clone()
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        (vec![&mut self.writer.url], &mut self.writer.common)
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        let Offer { settings, writer } = self;
        writer.check_series(checker, path);
        checker.within(&join(path, "expire_after"), settings.expire_after, EXPIRE_MIN, EXPIRE_MAX);
        if settings.max_series == 0 {
            let at = join(path, "max_series");
            checker.error(&at, format!("`{at}` is 0, so nothing could be shown"), "set it to 1 or more");
        }
        if settings.prefix.as_ref().is_some_and(|prefix| !is_label(prefix)) {
            let at = join(path, "prefix");
            let help = "use letters, digits and `_`, and do not start with a digit";
            checker.error(&at, format!("`{at}` cannot be a part of a metric's name"), help);
        }
    }
}

impl From<OfferSettings> for Offer {
    fn from(settings: OfferSettings) -> Offer {
        let OfferSettings { selector, hold_back, external_labels, write_relabel, .. } = settings.clone();
        let scheme = if settings.tls.is_some() { "https" } else { "http" };
        let otlp = OtlpTranslation {
            resource_attributes: settings.resource_attributes.clone(),
            ignored_attributes: Vec::new(),
            instance_attributes: settings.instance_attributes.clone(),
            start_zeros: StartZeros::Off,
        };
        let writer = RemoteWrite {
            url: format!("{scheme}://{}{OFFER_PATH}", settings.listen),
            // Only this version has the metadata in the same request as the series.
            protocol: 2,
            tenant: None,
            external_labels,
            write_relabel,
            names: Some(Names::Underscores),
            native_histograms: true,
            otlp,
            limits: RemoteWriteLimits { samples: REQUEST_SAMPLES_MAX, requests: 1, ..RemoteWriteLimits::default() },
            // The backlog of a removed listener cannot be scraped.
            common: Common { selector, hold_back, on_remove: OnRemove::Discard, ..Common::default() },
        };
        Offer { settings, writer }
    }
}

impl From<Offer> for OfferSettings {
    fn from(offer: Offer) -> OfferSettings {
        offer.settings
    }
}

impl OfferSettings {
    /// Returns the settings of the listener of the destination `name`, without its address.
    pub fn receiver(&self, name: &str) -> Receiver<'_> {
        let access = Access::of_http("", &self.auth, self.tls.as_ref(), self.allow_cleartext);
        Receiver {
            access: Access { section: format!("send.prometheus.{name}").into(), ..access },
            addresses: Vec::new(),
            max_request: 0,
            max_connection_age: Otlp::default().max_connection_age,
            max_connections: CONNECTIONS_MAX,
            shutdown_delay: Duration::ZERO,
            tenant_header: None,
        }
    }

    pub fn limits(&self) -> Limits {
        let expire_ms = self.expire_after.as_millis().try_into().unwrap_or(u64::MAX);
        Limits { series_max: self.max_series as usize, expire_ms }
    }

    pub fn page_options(&self) -> PageOptions {
        let prefix = self.prefix.as_ref().map(|word| format!("{word}_")).unwrap_or_default();
        PageOptions { prefix, has_timestamps: self.timestamps }
    }
}
