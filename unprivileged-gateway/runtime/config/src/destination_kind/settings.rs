//! What a kind of destination says about itself. Code outside a kind asks for these facts, and never for its name.

use super::{archive::Archive, edge::EdgeDestination, loki::Loki, prometheus::Offer, remote_write::RemoteWrite};
use crate::checker::Checker;
use crate::{Common, CredentialSecret, TailSampling, Tenant};
use model::destination::{DestinationClass, ExportProtocol};
use model::signal::Signal;
use std::time::Duration;

/// It is implemented by the settings of each kind.
pub(super) trait KindSettings {
    fn kind_facts() -> KindFacts
    where
        Self: Sized;

    fn facts(&self) -> Facts<'_>;

    /// Returns the address with a scheme. It may contain credentials.
    fn url(&self) -> String;

    /// Returns the addresses as they are configured, and the common settings. Their secrets are masked.
    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common);

    /// Returns the secrets that are no part of [`Common`].
    fn own_secrets(&self) -> Vec<CredentialSecret> {
        Vec::new()
    }

    /// Validates what is particular to the kind. `path` is the key of the destination.
    fn check(&self, checker: &mut Checker<'_>, path: &str);
}

/// What holds for all destinations of a kind, also for one that is no longer configured.
#[derive(Clone, Copy, Debug, Default)]
pub struct KindFacts {
    pub class: DestinationClass,
    /// Whether it takes profiles that were received through Pyroscope's `/ingest`.
    pub takes_ingest: bool,
    /// Whether it takes scraped series without being told to.
    pub takes_series: bool,
    /// Whether it has the key `series`, with which it takes them as OTLP metrics.
    pub translates_series: bool,
    /// Whether its logs are encoded as Loki entries.
    pub takes_loki_entries: bool,
    /// Whether it needs a build with the feature `kafka`.
    pub needs_kafka: bool,
    /// Why it cannot get delivered records again, if it cannot.
    pub why_no_replay: Option<&'static str>,
}

/// What follows from the settings of one destination.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub common: &'a Common,
    pub signals: &'a [Signal],
    pub protocol: ExportProtocol,
    /// For how long it lets records wait on purpose, beyond `node.max_delay`. Until then it does not count as behind.
    pub holds_records_for: Duration,
    pub tenant: Option<&'a Tenant>,
    /// The key and the value of its address, if that could be one of the gateway's own listeners.
    pub address_that_may_loop: Option<(&'static str, &'a str)>,
    /// Whether its settings ask for scraped series, which its kind does not take by default.
    pub asks_for_series: bool,
    /// Whether it sends the start times of scraped series.
    pub needs_start_times: bool,
    /// Whether it can send an OTLP request in the compressed form in which that has arrived.
    pub needs_originals: bool,
    pub tail_sampling: Option<&'a TailSampling>,
    /// The settings with which its logs are encoded as Loki entries.
    pub loki: Option<&'a Loki>,
    /// The settings with which its series are encoded for remote write.
    pub series_writer: Option<&'a RemoteWrite>,
    /// The settings of a [`DestinationClass::Listener`].
    pub offer: Option<&'a Offer>,
    /// The settings of a [`DestinationClass::Gateway`].
    pub gateway: Option<&'a EdgeDestination>,
    /// The settings with which its records are written as objects, and are read again.
    pub archive: Option<&'a Archive>,
}

impl<'a> Facts<'a> {
    /// Returns the facts of a destination that has no further ones.
    pub(super) fn new(common: &'a Common, signals: &'a [Signal]) -> Facts<'a> {
        Facts {
            common,
            signals,
            protocol: ExportProtocol::None,
            holds_records_for: Duration::ZERO,
            tenant: None,
            address_that_may_loop: None,
            asks_for_series: false,
            needs_start_times: false,
            needs_originals: false,
            tail_sampling: None,
            loki: None,
            series_writer: None,
            offer: None,
            gateway: None,
            archive: None,
        }
    }
}
