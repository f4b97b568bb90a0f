//! Divides a configuration between the chart's two workloads.
//!
//! Only the collector has a probe, and only the gateway may read events. A source that its old workload cannot run
//! moves to the other one, with a copy of the stages and of the destinations that its records reach.

use crate::conversion::{Conversion, SourceSection};
use crate::process::words;
use crate::yaml_output::{Map, Yaml};

/// The sections that hold sources.
const SOURCES: [&str; 4] = ["receive", "logs", "scrape", "profiles"];

/// A source that only one of the workloads can run.
struct Bound {
    path: [&'static str; 2],
    /// The value of the field `source` of its records.
    name: &'static str,
    signal: &'static str,
    /// The kind of destination other than OTLP that takes its signal.
    backend: &'static str,
    what: &'static str,
}

const OF_GATEWAY: [Bound; 1] = [Bound {
    path: ["logs", "events"],
    name: "events",
    signal: "logs",
    backend: "loki",
    what: "the events are read by the gateway, in which one replica reads them",
}];

const OF_COLLECTOR: [Bound; 2] = [
    Bound {
        path: ["logs", "pods"],
        name: "pods",
        signal: "logs",
        backend: "loki",
        what: "the logs of pods are read from their files, by the collector on each node",
    },
    Bound {
        path: ["profiles", "cpu"],
        name: "probe",
        signal: "profiles",
        backend: "pyroscope",
        what: "profiles are taken by the collector on each node",
    },
];

/// The configurations of the workloads. One without a source is `None`.
pub(super) struct Workloads {
    pub(super) gateway: Option<Map>,
    pub(super) collector: Option<Map>,
}

pub(super) fn divide(
    conversion: &mut Conversion,
    whole: SourceSection<'_>,
    mut own: Map,
    was_daemon_set: bool,
) -> Workloads {
    let bound: &[Bound] = if was_daemon_set { &OF_GATEWAY } else { &OF_COLLECTOR };
    let moved: Vec<&Bound> = bound.iter().filter(|source| own.map(&source.path).is_some()).collect();
    let mut other = Map::default();
    for source in &moved {
        let [section, key] = source.path;
        other.at(&[section]).put_if_set(key, own.at(&[section]).remove(key));
        if own.map(&[section]).is_some_and(Map::is_empty) {
            own.remove(section);
        }
        conversion.changed(whole, source.what, "check the resources and the scheduling of that workload");
    }
    let has_sources = SOURCES.iter().any(|section| own.has(section));
    if has_sources {
        copy_for(&moved, &own, &mut other);
    } else {
        other.add(&own);
    }
    let other = (!moved.is_empty()).then_some(other);
    let own = (has_sources || other.is_none()).then_some(own);
    let workloads = if was_daemon_set {
        Workloads { collector: own, gateway: other }
    } else {
        Workloads { gateway: own, collector: other }
    };
    workloads.report_unsupported(conversion, whole);
    workloads
}

/// Copies what the records of the moved sources need.
fn copy_for(moved: &[&Bound], from: &Map, to: &mut Map) {
    to.put_if_set("kubernetes", from.get("kubernetes").cloned());
    let is_moved = |signal: &Yaml| moved.iter().any(|source| signal.plain() == Some(source.signal));
    if let Some(Yaml::List(stages)) = from.get("process") {
        let is_needed = |stage: &&Yaml| stage.map().and_then(|keys| keys.get("signal")).is_some_and(is_moved);
        let needed: Vec<Yaml> = stages.iter().filter(is_needed).cloned().collect();
        to.put_if_set("process", (!needed.is_empty()).then_some(Yaml::List(needed)));
    }
    for (kind, all) in from.map(&["send"]).into_iter().flat_map(Map::entries) {
        for (name, destination) in all.map().into_iter().flat_map(Map::entries) {
            if destination.map().is_some_and(|keys| moved.iter().any(|source| source.reaches(kind, keys))) {
                to.at(&["send", kind]).put(name, destination.clone());
            }
        }
    }
    to.put_if_set("local_view", from.get("local_view").cloned());
}

impl Bound {
    fn reaches(&self, kind: &str, destination: &Map) -> bool {
        let has_signal = match destination.get("signals") {
            Some(Yaml::List(signals)) => signals.contains(&Yaml::word(self.signal)),
            _ => kind == self.backend,
        };
        let names = |test: &Yaml| test.plain().and_then(words).is_some_and(|all| all.iter().any(|it| it == self.name));
        let is_selected = match destination.map(&["where"]).and_then(|tests| tests.get("source")) {
            Some(Yaml::Map(negated)) => !negated.get("not").is_some_and(names),
            Some(test) => names(test),
            None => true,
        };
        has_signal && is_selected
    }
}

impl Workloads {
    fn report_unsupported(&self, conversion: &mut Conversion, whole: SourceSection<'_>) {
        let has = |workload: &Option<Map>, key| workload.as_ref().is_some_and(|it| it.map(&["logs", key]).is_some());
        if has(&self.gateway, "docker") || has(&self.collector, "docker") {
            let fix = "use `logs.pods`, with `collector.probe.linkRoots` on nodes with Docker";
            conversion.lost(whole, whole.at, "the chart does not accept `logs.docker`", fix);
        }
        for key in ["files", "journal", "journals"].into_iter().filter(|key| has(&self.gateway, key)) {
            let what = format!("the gateway has no access to the files of a node, so `logs.{key}` reads nothing");
            conversion.lost(whole, whole.at, what, "move it to `collector.config`, and enable the collector");
        }
    }
}
