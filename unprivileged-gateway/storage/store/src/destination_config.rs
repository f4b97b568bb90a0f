//! Derives from the configuration the destinations of each signal and the labels of their ledgers.

use crate::{Role, view_id};
use config::{Common, Config, mask_url};
use model::signal::Signal;
use telemetry::DestinationInfo;
use wal::{Destination, DestinationId, OnRemove, StartAt};

/// Returns the configured destinations of a signal, including the local view and the samplers.
pub fn destinations_of(config: &Config, signal: Signal) -> Vec<Destination> {
    let mut out: Vec<Destination> =
        configured(config, signal).map(|(kind, name, common)| destination(kind, name, common)).collect();
    out.extend(crate::sampler_cursor::cursors(config, signal));
    if config.local_view.is_some() {
        let view = view_id();
        // The view rereads its window at startup regardless of its cursor, and needs no backlog once it is disabled.
        out.push(Destination {
            kind: view.kind().into(),
            name: view.name().into(),
            from: StartAt::Now,
            was: None,
            on_remove: OnRemove::Discard,
        });
    }
    out
}

/// Returns the destinations that must skip each new frame, because of `intake: false` or tail sampling.
pub(super) fn draining(config: &Config, signal: Signal) -> Vec<DestinationId> {
    configured(config, signal)
        .filter(|(_, _, c)| !c.intake)
        .map(|(kind, name, _)| DestinationId::new(kind, name))
        .chain(crate::sampler_cursor::marks(config, signal))
        .collect()
}

fn configured(config: &Config, signal: Signal) -> impl Iterator<Item = (&'static str, &String, &Common)> {
    let all = config.send.all().filter(move |(_, to)| to.signals().contains(&signal));
    all.map(|(name, to)| (to.kind().name(), name, to.common()))
}

fn destination(kind: &str, name: &str, common: &Common) -> Destination {
    Destination {
        kind: kind.into(),
        name: name.into(),
        from: match common.from {
            config::StartAt::Now => StartAt::Now,
            config::StartAt::Oldest => StartAt::Oldest,
        },
        was: common.was.clone(),
        on_remove: match common.on_remove {
            config::OnRemove::Keep => OnRemove::Keep,
            config::OnRemove::Discard => OnRemove::Discard,
        },
    }
}

/// Returns the labels of a destination's ledger. A destination that is no longer configured has only its name.
pub(super) fn info_of(config: &Config, id: &DestinationId, signal: Signal) -> DestinationInfo {
    let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
    let orphan = DestinationInfo::orphan(kind, name, vec![signal]);
    let Some(to) = config.send.find(id.as_str()) else {
        return if Role::of_kind(kind) == Role::View {
            DestinationInfo { signals: Signal::ALL.to_vec(), ..orphan }
        } else {
            orphan
        };
    };
    if !to.signals().contains(&signal) {
        return orphan;
    }
    let url = mask_url(&to.url());
    let tenant = to.tenant().unwrap_or_default().to_owned();
    DestinationInfo {
        class: to.class(),
        allowed_delay: config.node.max_delay + to.facts().holds_records_for,
        wire: to.facts().protocol,
        signals: to.signals().to_vec(),
        host: host(&url),
        url,
        tenant,
        ..orphan
    }
}

/// Returns the `host:port` part of a URL.
fn host(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_url_has_no_credentials() {
        assert_eq!(host("http://user:hunter2@loki:3100/push"), "loki:3100");
    }
}
