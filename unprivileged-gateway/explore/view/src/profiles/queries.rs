//! The queries of the local view that concern profiles, and their link to the services.

use super::{MergedProfile, ProfileMerger, ProfileQuery, Window, cores, processes, timeline};
use crate::View;
use api::{CoveredRange, Instance, ProcessesResponse, ServiceSummary};
use model::envelope::{FrameKind, IntakeMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time over which the cores of a service are averaged.
const RECENT_MS: u64 = 60_000;

impl View {
    /// Records which service has sent a frame, so that its process can be found by its connection.
    pub fn note_sender(&self, kind: FrameKind, intake_meta: &IntakeMetadata, raw: &[u8]) {
        let Some(connection) = intake_meta.connection else { return };
        let services = super::senders::services_of(kind, intake_meta, raw);
        self.buffers().profiles.senders.add_services(connection, &services, intake_meta.received_at);
    }

    /// Returns each pod or process with its service. A process that has both sent its PID and been matched by its
    /// connection occurs twice.
    pub(crate) fn instances(&self) -> Vec<(Instance, String)> {
        let buffers = self.buffers();
        let matched = buffers.profiles.senders.processes().into_iter();
        let named = buffers.services.instances().map(|(instance, name)| (instance.clone(), name));
        let all = named.chain(matched.map(|(pid, name)| (Instance::Process { pid }, name)));
        all.map(|(instance, name)| (instance, name.to_owned())).collect()
    }

    /// Returns where a service has recently run.
    pub fn instances_of(&self, service: &str) -> Vec<Instance> {
        self.instances().into_iter().filter(|(_, name)| name == service).map(|(instance, _)| instance).collect()
    }

    /// Adds to each service the matched processes that have recently run, and the cores of all its instances.
    pub(crate) fn add_processes(&self, rows: &mut [ServiceSummary], now_ms: u64) {
        let recent = ProfileQuery { from_ms: Some(now_ms.saturating_sub(RECENT_MS)), ..ProfileQuery::default() };
        let (windows, _) = self.windows(&recent);
        let sampled = windows.iter().flat_map(|window| &window.processes).map(|process| process.pid);
        let running: Vec<(u32, String)> = {
            let buffers = self.buffers();
            let mut matched = buffers.profiles.senders.processes();
            sampled.filter_map(|pid| Some((pid, matched.remove(&pid)?.to_owned()))).collect()
        };
        for row in rows {
            let own = running.iter().filter(|(_, name)| *name == row.name);
            row.instances.extend(own.map(|&(pid, _)| Instance::Process { pid }));
            let service = row.name.clone();
            let instances = row.instances.iter().cloned().collect();
            row.cores = cores(&windows, &ProfileQuery { service, instances, ..ProfileQuery::default() });
        }
    }

    /// Returns the cores that each pod has recently used, by namespace and name.
    pub(crate) fn cores_of_pods(&self, now_ms: u64) -> BTreeMap<(String, String), f64> {
        let recent = ProfileQuery { from_ms: Some(now_ms.saturating_sub(RECENT_MS)), ..ProfileQuery::default() };
        let (windows, _) = self.windows(&recent);
        let labels = windows.iter().map(|window| &window.labels).filter(|labels| !labels.pod.is_empty());
        let pods: BTreeSet<_> = labels.map(|labels| (labels.namespace.to_string(), labels.pod.to_string())).collect();
        let of_pod = |(namespace, name): (String, String)| {
            let query = ProfileQuery { pod: format!("{namespace}/{name}"), ..ProfileQuery::default() };
            Some(((namespace, name), cores(&windows, &query)?))
        };
        pods.into_iter().filter_map(of_pod).collect()
    }

    /// Returns the CPU time by process.
    pub fn processes(&self, query: &ProfileQuery) -> ProcessesResponse {
        let (windows, covers) = self.windows(query);
        processes(&windows, query, covers, &self.instances().into_iter().collect())
    }

    /// Returns the CPU time by function. It decodes every matching window, so call it where blocking is allowed.
    pub fn profile(&self, query: &ProfileQuery) -> MergedProfile {
        let (windows, covers) = self.windows(query);
        let timeline = query.with_timeline.then(|| {
            let (all, _) = self.windows(&ProfileQuery { off_cpu: query.off_cpu, ..ProfileQuery::default() });
            timeline(&all, query)
        });

        let mut merger = ProfileMerger::default();
        for window in &windows {
            merger.add(window, query);
        }
        let mut merged = merger.finish(query);
        merged.covers = covers;
        merged.timeline = timeline;
        merged
    }

    fn windows(&self, query: &ProfileQuery) -> (Vec<Arc<Window>>, CoveredRange) {
        let buffers = self.buffers();
        (buffers.profiles.matching(query), buffers.profiles.covers())
    }
}
