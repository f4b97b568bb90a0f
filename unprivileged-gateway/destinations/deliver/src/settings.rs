//! Everything that delivery to one destination depends on.

use config::{Config, DestinationRef, DestinationSettings};
use logs::chunk::FileLabels;
use metrics::translate::TranslateOptions;
use model::signal::Signal;
use std::sync::Arc;
use store::reader::file_lines;
use store::reader::router::{InvalidRoute, Router};
use store::release::Recipient;
use wal::DestinationId;

/// The maximum amount of data that is resent after a crash because an earlier request was still failing.
const LEAD_BYTES_MAX: u64 = 64 << 20;
/// The number of members of a cluster that are assumed to send each stream. The chart scales up to this many.
const MEMBERS_ASSUMED: usize = 6;
/// A destination may have one active tenant for each this many bytes of the memory budget.
const BUDGET_BYTES_PER_TENANT: u64 = 12 << 10;
const TENANTS_MAX_MIN: usize = 2_000;
/// This is half of the share of `storage.max` that the quarantine is guaranteed.
const UNCONFIRMED_DIVISOR: u64 = 100;

#[derive(Clone, Debug, PartialEq)]
pub struct DeliverySettings {
    pub(crate) recipient: Recipient,
    pub(crate) destination: DestinationSettings,
    /// The value of `node.name`.
    pub(crate) node: String,
    /// The number of gateways that are assumed to send the same streams.
    pub(crate) gateways: usize,
    pub(crate) translation: TranslateOptions,
    /// Lines of files get their labels when they are sent.
    pub(crate) files: Arc<FileLabels>,
    /// The memory for the lines of files that are unfinished.
    pub(crate) open_line_bytes: usize,
    /// See [`retry::Options::lead_bytes`].
    pub(crate) lead_bytes: u64,
    /// Unconfirmed records that the backend probably has are kept only while the quarantine is smaller than this.
    pub(crate) unconfirmed_bytes: u64,
    /// The maximum number of tenants that have unfinished records at one time.
    pub tenants_max: usize,
}

impl DeliverySettings {
    /// Returns the settings of every destination except other gateways and archives, which have their own loops.
    pub fn all(config: &Config) -> impl Iterator<Item = DeliverySettings> {
        let backends = config.send.all().filter(|(_, to)| !to.is_gateway() && to.facts().archive.is_none());
        backends.map(|(name, to)| DeliverySettings::new(config, &DestinationId::new(to.kind().name(), name), to))
    }

    pub(crate) fn new(config: &Config, id: &DestinationId, to: DestinationRef<'_>) -> DeliverySettings {
        DeliverySettings {
            recipient: Recipient::new(config, id),
            destination: to.to_settings(),
            node: config.node.name.clone(),
            gateways: if config.cluster.as_ref().is_some_and(|cluster| cluster.enabled) { MEMBERS_ASSUMED } else { 1 },
            translation: config.translate_options(to.facts().series_writer),
            files: if to.signals().contains(&Signal::Logs) { file_lines::labels(config) } else { Arc::default() },
            open_line_bytes: file_lines::open_line_bytes(config),
            lead_bytes: LEAD_BYTES_MAX.min(config.storage.max / 16),
            unconfirmed_bytes: config.storage.max / UNCONFIRMED_DIVISOR,
            tenants_max: TENANTS_MAX_MIN.max((config.memory.budget / BUDGET_BYTES_PER_TENANT) as usize),
        }
    }

    pub(crate) fn id(&self) -> &DestinationId {
        self.recipient.id()
    }

    pub(crate) fn to(&self) -> DestinationRef<'_> {
        self.destination.as_ref()
    }

    /// Returns `None` if the destination gets all records under one tenant.
    pub(crate) fn router(&self, signal: Signal) -> Result<Option<Router>, InvalidRoute> {
        Router::new(self.id(), &self.to().routing(), &self.files, signal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loki limits a stream for all its senders together, and drops lines without a report unless the stream is sent
    /// alone (ADR 34).
    #[test]
    fn a_destination_knows_of_the_cluster_and_of_the_budget() {
        let settings = |more: &str| {
            let text = format!(r#"{{ "send": {{ "loki": {{ "main": {{ "url": "http://loki" }} }} }} {more} }}"#);
            DeliverySettings::all(&serde_json::from_str(&text).unwrap()).next().unwrap()
        };
        assert_eq!(settings("").gateways, 1);
        assert_eq!(settings(r#", "cluster": { "name": "c" }"#).gateways, MEMBERS_ASSUMED);
        assert_eq!(settings(r#", "memory": { "budget": "8MiB" }"#).open_line_bytes, 1 << 20);
    }
}
