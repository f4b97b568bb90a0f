//! Sources that send to the gateway: the listeners, the [`probe`], the [`journal`] and [`mod@kafka`].
//!
//! Each appends to the store and acknowledges only what is synced. [`listener`] holds what the listeners share.
//! One listener receives nothing: [`offer`] shows metrics to scrapers.
//!
//! # Where to start
//!
//! - `listener/mod.rs` has what all listeners share. A new one also needs an entry here, its settings and checks in
//!   `config`, and a source in `telemetry`.
//! - `probe/session.rs` receives the bytes of log files, and `probe/records.rs` joins and parses their lines (ADR 25).
//!   `probe/containers.rs` labels the containers of a plain host, and `probe/stacks.rs` turns stack tables into pprof.

pub mod journal;
pub mod kafka;
pub mod listener;
pub mod loki;
mod offer;
pub mod otlp;
pub mod probe;
mod reading_clock;
pub mod remote_write;
pub mod syslog;

use component::Components;
use config::Config;
use listener::ListenerServices;

/// Adds the sources of this crate that a configuration enables. `probe` is `None` if no probe is configured.
pub fn add_components(
    all: &mut Components,
    config: &Config,
    services: &ListenerServices,
    remote_write: &remote_write::RemoteWriteState,
    probe: Option<&probe::ProbeState>,
) {
    all.add(otlp::OtlpSettings::of(config), services);
    all.add(remote_write::RemoteWriteSettings::of(config), &(services.clone(), remote_write.clone()));
    all.add(loki::LokiSettings::of(config), services);
    all.add(syslog::SyslogSettings::of(config), services);
    all.add(kafka::KafkaSettings::of(config), services);
    all.add(offer::OfferListener::all(config), services);
    all.add(journal::JournalSettings::of(config), &services.storage.intake);
    if let Some(state) = probe {
        all.add(probe::ProbeSettings::of(config), &(services.clone(), state.clone()));
    }
}

#[cfg(test)]
mod fuzz_tests;
