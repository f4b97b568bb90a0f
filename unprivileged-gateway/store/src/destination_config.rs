//! Derives from the configuration the destinations of each signal and the labels of their ledgers.

use config::{Common, Config, DestinationKind, DestinationRef, Protocol, mask_url};
use model::signal::Signal;
use telemetry::{DestinationInfo, ExportProtocol};
use wal::{Destination, DestinationId, From, OnRemove};

/// Kind and name of the local view, which is registered like any destination and is evicted when space is needed.
pub const VIEW: (&str, &str) = ("view", "local");

/// Every destination that the configuration gives a signal, the local view included.
pub fn destinations_of(config: &Config, signal: Signal) -> Vec<Destination> {
    let mut out: Vec<Destination> =
        each(config, signal).map(|(kind, name, common)| destination(kind, name, common)).collect();
    if config.local_view.is_some() {
        // It re-reads its window after a start whatever its cursor is, and leaves nothing behind when it is switched off.
        out.push(Destination {
            kind: VIEW.0.into(),
            name: VIEW.1.into(),
            from: From::Now,
            was: None,
            on_remove: OnRemove::Discard,
        });
    }
    out
}

/// Those of them with `intake: false`.
pub(super) fn draining(config: &Config, signal: Signal) -> Vec<DestinationId> {
    each(config, signal).filter(|(_, _, c)| !c.intake).map(|(kind, name, _)| DestinationId::new(kind, name)).collect()
}

fn each(config: &Config, signal: Signal) -> impl Iterator<Item = (&'static str, &String, &Common)> {
    let all = config.send.all().filter(move |(_, to)| to.signals().contains(&signal));
    all.map(|(name, to)| (to.kind().name(), name, to.common()))
}

fn destination(kind: &str, name: &str, common: &Common) -> Destination {
    Destination {
        kind: kind.into(),
        name: name.into(),
        from: match common.from {
            config::From::Now => From::Now,
            config::From::Oldest => From::Oldest,
        },
        was: common.was.clone(),
        on_remove: match common.on_remove {
            config::OnRemove::Keep => OnRemove::Keep,
            config::OnRemove::Discard => OnRemove::Discard,
        },
    }
}

/// The ledger's labels. A destination that is no longer configured is an orphan: it keeps its name.
pub(super) fn info_of(config: &Config, id: &DestinationId, signal: Signal) -> DestinationInfo {
    let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
    let orphan = DestinationInfo::orphan(kind, name, vec![signal]);
    let Some(to) = config.send.find(id.as_str()) else {
        return if kind == VIEW.0 { DestinationInfo { signals: Signal::ALL.to_vec(), ..orphan } } else { orphan };
    };
    let wire = match to {
        DestinationRef::Loki(_) => ExportProtocol::LokiPush,
        DestinationRef::Otlp(_) if !to.signals().contains(&signal) => return orphan,
        DestinationRef::Otlp(otlp) if otlp.protocol == Protocol::Grpc => ExportProtocol::OtlpGrpc,
        DestinationRef::Otlp(_) => ExportProtocol::OtlpHttp,
        DestinationRef::Pyroscope(_) => ExportProtocol::PyroscopePush,
        DestinationRef::RemoteWrite(_) => ExportProtocol::RemoteWrite,
        DestinationRef::Edge(_) => ExportProtocol::Edge,
    };
    let (url, tenant) = (mask_url(&to.url()), to.tenant().unwrap_or_default().to_owned());
    DestinationInfo { wire, signals: to.signals().to_vec(), host: host(&url), url, tenant, ..orphan }
}

/// `host:port` of a URL.
fn host(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default().to_owned()
}

/// Kind of these destinations: `send.edge.NAME`.
pub const KIND: &str = DestinationKind::Edge.name();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_url_has_no_credentials() {
        assert_eq!(host("http://user:hunter2@loki:3100/push"), "loki:3100");
    }
}
