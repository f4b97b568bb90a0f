//! Receives syslog over UDP, TCP and TLS.
//!
//! [`udp`] and [`tcp`] read on threads of their own, and [`framing`] finds the messages of a connection, after
//! its [`opening`]. [`mod@parse`] reads them, [`streams`] gives them labels, and [`batch`] encodes them as stored
//! records. The [`collector`] holds the one batch of a listener, which [`append`] writes to the WAL ten times per
//! second, after [`mod@join`].
//!
//! Invariants: a message that was read is stored, also at a stop or a reload, or else it is counted as dropped. Nothing
//! is read while the WAL has no room. Limitation: syslog has no acknowledgements, so a crash loses what is not synced.

mod append;
mod batch;
mod clock;
mod collector;
mod framing;
#[doc(hidden)]
pub mod fuzzing;
mod join;
mod message;
mod opening;
mod parse;
mod rfc3164;
mod rfc5424;
mod streams;
mod tcp;
mod udp;

#[cfg(test)]
mod tests;

use crate::listener::ListenerServices;
use crate::listener::{self, Bound, ListenerContext, LocalAddress, Stop};
use append::Appender;
use batch::Encoder;
use collector::Collector;
use component::{Component, PrepareError, Prepared, Role};
use config::Config;
use config::{Listener, SyslogReceiver};
use futures_util::FutureExt;
use futures_util::future::{Shared, join};
use metrics::relabel::RuleError;
use net::bind::BindError;
use std::sync::Arc;
use store::Intake;
use telemetry::Telemetry;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

const SOURCE: Source = Source::Syslog;

/// Why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{section}: {error}")]
    Settings { section: String, error: SettingsError },
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// What is invalid in the settings of a listener.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("unknown time zone")]
    UnknownZone,
    #[error("{}", .0.why)]
    Relabel(RuleError),
}

/// Opens the addresses of the listener `name`, or returns why that is impossible.
pub fn bind(
    name: &str,
    config: &SyslogReceiver,
    intake: Intake,
    telemetry: Telemetry,
    shared: &ListenerContext,
) -> Result<Bound, OpenError> {
    let access = config.access(name);
    let mut encoder = Encoder::new(&access.section, config)
        .map_err(|error| OpenError::Settings { section: access.section.to_string(), error })?;
    encoder.flags_times_of_receipt = intake.store().unset_clock().is_enabled();
    let collector = Arc::new(Collector::new(encoder));
    let max_message = usize::try_from(config.max_message).unwrap_or(usize::MAX);

    let mut udp = None;
    let mut tcp = None;
    for Listener { key, address, is_udp, .. } in config.listeners(name) {
        if is_udp {
            let bound = udp::bind(&key, address, &access, max_message, collector.clone(), telemetry.clone(), shared);
            udp = Some(bound?);
        } else {
            let service =
                tcp::SyslogService::new(collector.clone(), max_message, config.balancers().flatten().collect());
            let pause = service.pause();
            let bound = listener::bind_tcp(&access, &[(&key, address)], config.max_connections, None, shared, service)?;
            tcp = Some(Bound::on_thread(bound.addresses.clone(), "syslog-tcp", pause, |stop| bound.serve(stop)));
        }
    }

    let addresses = udp.iter().chain(&tcp).flat_map(|bound| bound.addresses.clone()).collect();
    let appender = Appender::new(name, &access.section, collector, intake, telemetry);
    Ok(Bound::new(addresses, move |stop: Stop| serve(udp, tcp, appender, stop)))
}

/// Reads both addresses until `stop`, and appends their messages meanwhile. `stop` yields a grace period, after which
/// the messages that the WAL still refuses are dropped.
async fn serve(udp: Option<Bound>, tcp: Option<Bound>, appender: Appender, stop: Stop) {
    let stop = stop.shared();
    let reading_ended = CancellationToken::new();
    let reading = join(read_until(udp, stop.clone()), read_until(tcp, stop.clone())).map(|_| reading_ended.cancel());
    let grace_over = stop.clone().then(tokio::time::sleep).shared();
    tokio::select! {
        _ = join(reading, appender.run(&reading_ended, grace_over.clone())) => {}
        // This branch never ends. It polls `grace_over`, so that its timer starts as soon as the listener stops.
        () = grace_over.then(|()| std::future::pending()) => {}
    }
}

/// Serves an address, if it is configured. Panics if its thread ends before `stop`, so that the listener is restarted.
async fn read_until(bound: Option<Bound>, stop: Shared<Stop>) {
    let Some(bound) = bound else { return };
    bound.serve(stop.clone().boxed()).await;
    assert!(stop.peek().is_some(), "the thread of an address has ended");
}

/// One entry of `receive.syslog`.
#[derive(PartialEq)]
pub(crate) struct SyslogSettings {
    name: String,
    receiver: SyslogReceiver,
}

impl SyslogSettings {
    pub(crate) fn of(config: &Config) -> impl Iterator<Item = SyslogSettings> {
        config.receive.syslog.clone().into_iter().map(|(name, receiver)| SyslogSettings { name, receiver })
    }
}

impl Component for SyslogSettings {
    type Services = ListenerServices;
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        format!("receive.syslog.{}", self.name)
    }

    fn sources(&self) -> Vec<Source> {
        vec![SOURCE]
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let intake = &services.storage.intake;
        let bound =
            bind(&self.name, &self.receiver, intake.clone(), intake.store().telemetry().clone(), &services.context)?;
        Ok(services.serve(bound, stop, |local| local.endpoint(url(local), "syslog")))
    }
}

fn url(local: &LocalAddress) -> String {
    let scheme = match (local.is_udp, local.is_tls) {
        (true, _) => "udp",
        (false, true) => "tls",
        (false, false) => "tcp",
    };
    format!("{scheme}://{}", local.address)
}
