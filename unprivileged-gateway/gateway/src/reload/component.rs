//! The components that a reload can restart individually.
//!
//! Each component gets only its slice of the configuration and is restarted when that slice changes, so it cannot
//! depend on a setting that the comparison omits. A new setting must be added to [`Component::slice`], or the component
//! sees its default.

use config::{Config, DestinationKind, DestinationRef, DestinationTls, Logs, Profiles, Scrape};
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use store::destinations_of;

/// A part of the running gateway that a reload can restart individually.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Component {
    /// A destination by kind and name, with all its signals.
    Send(DestinationKind, String),
    Otlp,
    RemoteWrite,
    Loki,
    /// A syslog listener by name.
    Syslog(String),
    /// The listener for other gateways.
    Edges,
    /// The readers of all journal sources.
    Journal,
    /// The reader of Kubernetes events, and its election.
    Events,
    /// The client of the probe socket.
    Probe,
    /// Metrics of the host and of the gateway itself.
    LocalMetrics,
    /// Targets that are listed in the configuration.
    StaticTargets,
    /// File-based service discovery.
    Files,
    HttpTargets,
    /// The statically configured targets of `profiles.pull`.
    ProfiledPrograms,
    /// The watches of the Kubernetes API.
    Kubernetes,
    /// The scrape loop. It tracks each target's series, so it is never restarted.
    Scrapes,
    /// The loop that fetches profiles. It is never restarted.
    Pulls,
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Component::Send(kind, name) => return write!(f, "send.{kind}.{name}"),
            Component::Otlp => "receive.otlp",
            Component::RemoteWrite => "receive.remote_write",
            Component::Loki => "receive.loki",
            Component::Syslog(name) => return write!(f, "receive.syslog.{name}"),
            Component::Edges => "receive.edge",
            Component::Journal => "logs.journal",
            Component::Events => "logs.events",
            Component::Probe => "logs and profiles of the probe",
            Component::LocalMetrics => "scrape.self and scrape.host",
            Component::StaticTargets => "scrape.static",
            Component::Files => "scrape.files",
            Component::HttpTargets => "scrape.http",
            Component::ProfiledPrograms => "profiles.pull",
            Component::Kubernetes => "Kubernetes discovery",
            Component::Scrapes => "scraping",
            Component::Pulls => "fetching profiles",
        })
    }
}

impl Component {
    pub(super) fn enabled_in(config: &Config) -> BTreeSet<Component> {
        let has_destination = |signal| !destinations_of(config, signal).is_empty();
        let mut components: BTreeSet<Component> =
            config.send.all().map(|(name, to)| Component::Send(to.kind(), name.clone())).collect();
        components.insert(Component::Kubernetes);
        let mut add = |component, is_enabled: bool| {
            if is_enabled {
                components.insert(component);
            }
        };
        add(Component::Otlp, config.receive.otlp.is_some());
        add(Component::RemoteWrite, config.receive.remote_write.is_some());
        add(Component::Loki, config.receive.loki.is_some());
        for name in config.receive.syslog.keys() {
            add(Component::Syslog(name.clone()), true);
        }
        add(Component::Edges, config.receive.edge.is_some());
        if let Some(scrape) = config.scrape.as_ref().filter(|_| has_destination(Signal::Metrics)) {
            add(Component::LocalMetrics, scrape.own.is_some() || scrape.host.is_some());
            add(Component::StaticTargets, !scrape.listed.is_empty());
            add(Component::Files, !scrape.files.is_empty());
            add(Component::HttpTargets, !scrape.http.is_empty());
            add(Component::Scrapes, true);
        }
        let pulls = config.profiles.as_ref().is_some_and(|profiles| profiles.pull.is_some())
            && has_destination(Signal::Profiles);
        add(Component::ProfiledPrograms, pulls);
        add(Component::Pulls, pulls);
        let journal = config.logs.as_ref().is_some_and(|logs| logs.journal_sources().next().is_some());
        add(Component::Journal, journal && has_destination(Signal::Logs));
        let events = config.logs.as_ref().is_some_and(|logs| logs.events.is_some()) && config.kubernetes.is_some();
        add(Component::Events, events && has_destination(Signal::Logs));
        add(Component::Probe, config.probe.is_some());
        components
    }

    /// Whether the component keeps running through all reloads once it has started.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, Component::Scrapes | Component::Pulls)
    }

    /// Whether the component is bound before it starts, and is stopped only when its replacement is ready.
    pub(super) fn is_listener(&self) -> bool {
        matches!(
            self,
            Component::Otlp | Component::RemoteWrite | Component::Loki | Component::Syslog(_) | Component::Edges
        )
    }

    /// Returns the part of the configuration that this component depends on.
    pub(super) fn slice(&self, all: &Config) -> Config {
        let mut own = Config { node: all.node.clone(), storage: all.storage.clone(), ..Config::default() };
        let scrape = all.scrape.clone().unwrap_or_default();
        let profiles = all.profiles.clone().unwrap_or_default();
        // Destinations need `logs`, because lines from files get their labels at delivery.
        let logs = all.logs.clone().unwrap_or_default();
        let Logs { pods, files, docker, .. } = logs.clone().without_parsers();
        let files = || all.logs.as_ref().map(|_| Logs { pods, files, ..Logs::default() });
        match self {
            Component::Send(kind, name) => {
                let from = &all.send;
                let to = &mut own.send;
                match *kind {
                    DestinationKind::Loki => to.loki = only(&from.loki, name),
                    DestinationKind::Otlp => to.otlp = only(&from.otlp, name),
                    DestinationKind::Pyroscope => to.pyroscope = only(&from.pyroscope, name),
                    DestinationKind::RemoteWrite => to.remote_write = only(&from.remote_write, name),
                    DestinationKind::Edge => to.edge = only(&from.edge, name),
                }
                own.cluster = all.cluster.clone().filter(|_| *kind == DestinationKind::RemoteWrite);
                // Another gateway gets the lines without labels, unless they decide whether it wants them.
                let needs_labels = |to: DestinationRef<'_>| *kind != DestinationKind::Edge || to.route().is_some();
                let sends_logs = to.all().any(|(_, to)| to.signals().contains(&Signal::Logs) && needs_labels(to));
                own.logs = files().filter(|_| sends_logs);
            }
            Component::Otlp => {
                own.receive.otlp = all.receive.otlp.clone();
                own.http.hosts = all.http.hosts.clone();
            }
            Component::RemoteWrite => own.receive.remote_write.clone_from(&all.receive.remote_write),
            Component::Loki => own.receive.loki.clone_from(&all.receive.loki),
            Component::Syslog(name) => own.receive.syslog = only(&all.receive.syslog, name),
            Component::Edges => own.receive.edge.clone_from(&all.receive.edge),
            Component::Journal => {
                let Logs { journal, journals, parse, .. } = logs;
                own.logs = Some(Logs { journal, journals, parse, ..Logs::default() });
            }
            Component::Events => {
                own.logs = Some(Logs { events: logs.events, ..Logs::default() });
                own.kubernetes = all.kubernetes.clone();
            }
            Component::Probe => {
                own.probe = all.probe.clone();
                own.logs = files().map(|logs| Logs { docker, ..logs });
                own.profiles = Some(Profiles { cpu: profiles.cpu, ..Profiles::default() });
            }
            Component::LocalMetrics => {
                own.scrape = Some(Scrape { own: scrape.own, host: scrape.host, ..Scrape::default() })
            }
            Component::StaticTargets => own.scrape = Some(Scrape { listed: scrape.listed, ..Scrape::default() }),
            Component::Files => own.scrape = Some(Scrape { files: scrape.files, ..Scrape::default() }),
            Component::HttpTargets => own.scrape = Some(Scrape { http: scrape.http, ..Scrape::default() }),
            Component::ProfiledPrograms => own.profiles = Some(Profiles { pull: profiles.pull, ..Profiles::default() }),
            Component::Kubernetes => {
                own.kubernetes = all.kubernetes.clone();
                let Scrape { kubernetes, servicemonitors, podmonitors, probes, scrapeconfigs, annotated_pods, .. } =
                    scrape;
                own.scrape = Some(Scrape {
                    kubernetes,
                    servicemonitors,
                    podmonitors,
                    probes,
                    scrapeconfigs,
                    annotated_pods,
                    ..Scrape::default()
                });
                own.profiles = Some(Profiles { pull: profiles.pull, ..Profiles::default() });
            }
            Component::Scrapes | Component::Pulls => {}
        }
        own
    }
}

fn only<T: Clone>(all: &BTreeMap<String, T>, name: &str) -> BTreeMap<String, T> {
    all.get_key_value(name).map(|(name, one)| (name.clone(), one.clone())).into_iter().collect()
}

/// Returns the TLS files that a destination reads at startup. It is restarted when they change.
pub(super) fn certificates(slice: &Config) -> Vec<PathBuf> {
    let files = |tls: &DestinationTls| match tls {
        DestinationTls::Off => Vec::new(),
        DestinationTls::On(tls) => {
            [&tls.ca_file, &tls.cert_file, &tls.key_file].into_iter().flatten().cloned().collect()
        }
    };
    slice.send.all().filter_map(|(_, to)| to.common().tls.as_ref()).flat_map(files).collect()
}
