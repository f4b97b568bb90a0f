//! Collects the metrics of containers and systemd services from cgroup v2, under cAdvisor's names.
//!
//! Every user may read these files, and they are read only when a scrape is due. A cgroup or a file that is missing is
//! omitted, since containers end at any time and not every controller is enabled.
//!
//! Limitations: names and images come from the probe, which knows only containers with log files. The traffic of a
//! container is that of its network namespace.

mod find;
mod measure;
mod start_times;
#[cfg(test)]
mod tests;

use crate::LocalTarget;
use crate::host::files::read_file;
use crate::local_scrape::LocalReadError;
use config::ContainerMetrics;
use find::Cgroup;
use measure::{Machine, Sample};
use metrics::series::SeriesWriter;
use parking_lot::Mutex;
use start_times::StartTimes;
use std::collections::HashSet;
use store::containers::KnownContainers;
use telemetry::source::Source;

/// In `container_labels`, this name stands for all labels.
const ALL_LABELS: &str = "*";
/// A series has at most this many labels of its container, so that it stays within the limit of all labels.
const CONTAINER_LABELS_MAX: usize = 100;

pub(crate) struct Containers {
    settings: ContainerMetrics,
    known: KnownContainers,
    start_times: Mutex<StartTimes>,
}

impl Containers {
    pub(crate) fn new(settings: ContainerMetrics, known: KnownContainers) -> Containers {
        Containers { settings, known, start_times: Mutex::default() }
    }

    fn labels(&self, cgroup: &Cgroup) -> Vec<(String, String)> {
        let mut labels = vec![("id".to_owned(), cgroup.name.clone())];
        let Some(id) = &cgroup.container else { return labels };
        let Some(details) = self.known.get(id) else {
            // Dashboards select containers by `name!=""`.
            labels.push(("name".to_owned(), id.chars().take(12).collect()));
            return labels;
        };
        labels.extend([("name".to_owned(), details.name.clone()), ("image".to_owned(), details.image.clone())]);
        let is_wanted = |name: &str| self.settings.container_labels.iter().any(|it| it == name || it == ALL_LABELS);
        for (name, value) in details.labels.iter().filter(|(name, _)| is_wanted(name)).take(CONTAINER_LABELS_MAX) {
            let name = format!("container_label_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
            if labels.iter().all(|(known, _)| *known != name) {
                labels.push((name, value.clone()));
            }
        }
        labels
    }
}

impl LocalTarget for Containers {
    fn job(&self) -> &str {
        &self.settings.job
    }

    fn source(&self) -> Source {
        Source::Host
    }

    fn read(&self, writer: &mut SeriesWriter, at_ms: i64) -> Result<(), LocalReadError> {
        let root = self.settings.sys.join("fs/cgroup");
        if read_file(&root.join("cgroup.controllers")).is_err() {
            return Err(LocalReadError::NoCgroups { path: root });
        }

        let machine = Machine::read(&self.settings.proc);
        let mut described = HashSet::new();
        let mut write = |labels: &[(&str, &str)], Sample { metric, labels: own, value }: Sample<'_>| {
            if described.insert(metric.name) {
                writer.family(metric.name, metric.kind, metric.help);
            }
            writer.sample(metric.name, &[labels, own].concat(), value, at_ms);
        };
        machine.write(&mut |sample| write(&[], sample));

        let mut start_times = self.start_times.lock();
        start_times.begin_scrape();
        for cgroup in find::all(&root, self.settings.services) {
            let Some(started_s) = start_times.of(&cgroup.path) else { continue };
            let labels = self.labels(&cgroup);
            let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (&name[..], &value[..])).collect();
            measure::cgroup(&cgroup, &machine, started_s, at_ms, &mut |sample| write(&labels, sample));
        }
        Ok(())
    }
}
