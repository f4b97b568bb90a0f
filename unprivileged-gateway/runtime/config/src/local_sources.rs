//! Settings of local sources: the probe, log files, and the host's metrics.

use crate::Relabel;
use crate::host_metrics::{ContainerMetrics, HostMetrics, OwnMetrics};
use crate::kubernetes::{AnnotatedPods, Monitors};
use crate::node_logs::{Docker, Events, Journal, JournalSource};
use crate::parse::Parse;
use crate::scrape::{FileSdJob, ScrapeSettings, StaticJob, TargetAccess};
use crate::unit::PathText;
use logs::parse::Settings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The default path of the probe socket.
pub const PROBE_SOCKET: &str = "/run/bulkhead/probe.sock";

/// The connection to the probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Probe {
    /// The Unix socket on which the probe listens, at most 107 bytes long. Defaults to `BULKHEAD_PROBE_SOCKET`, or else
    /// to `/run/bulkhead/probe.sock`.
    #[schemars(with = "PathText")]
    pub socket: PathBuf,
}

impl Default for Probe {
    fn default() -> Probe {
        Probe { socket: PathBuf::from(PROBE_SOCKET) }
    }
}

/// The logs that this node collects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Logs {
    /// Collect the logs of pods from the probe's log roots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Pods>,
    /// Collect plain log files through the probe. Each key names a set of files in the probe's own `logs.files`, or in
    /// its flag `--files NAME=GLOB`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, LogFiles>,
    /// Collect the systemd journal of this machine. The gateway reads it through journalctl, without the probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal: Option<Journal>,
    /// Further sources that read a journal, by name. Each has its own position.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub journals: BTreeMap<String, Journal>,
    /// Collect the logs of Docker's and Podman's containers from the directories in the probe's `logs.containers`, or
    /// in its flag `--containers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker: Option<Docker>,
    /// Collect the events of the Kubernetes cluster. Requires `kubernetes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<Events>,
    /// The `parse` of every source of logs that has none of its own, such as `auto`. Defaults to `off`, with which each
    /// line is a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
    /// The maximum number of values of a label that is made from a field, for each namespace or set of files. Further
    /// values become structured metadata. Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_label_values: Option<u32>,
}

impl Logs {
    pub fn journal_sources(&self) -> impl Iterator<Item = JournalSource<'_>> {
        let named = self.journals.iter().map(|(name, settings)| JournalSource { name: Some(name), settings });
        self.journal.iter().map(|settings| JournalSource { name: None, settings }).chain(named)
    }

    /// Returns every `parse` of a source with its path, the default first.
    pub fn parsers(&self) -> impl Iterator<Item = (String, &Parse)> {
        let fixed = [
            ("logs", self.parse.as_ref()),
            ("logs.pods", self.pods.as_ref().and_then(|pods| pods.parse.as_ref())),
            ("logs.docker", self.docker.as_ref().and_then(|docker| docker.parse.as_ref())),
        ];
        let files = self.files.iter().map(|(name, files)| (format!("logs.files.{name}"), files.parse.as_ref()));
        let journals = self.journal_sources().map(|source| (source.path(), source.settings.parse.as_ref()));
        let all = fixed.into_iter().map(|(path, parse)| (path.to_owned(), parse)).chain(journals).chain(files);
        all.filter_map(|(path, parse)| Some((format!("{path}.parse"), parse?)))
    }

    /// Removes the `parse` of the pods, the containers and the files, so that the default applies to them.
    pub fn remove_source_parsers(&mut self) {
        if let Some(pods) = &mut self.pods {
            pods.parse = None;
        }
        if let Some(docker) = &mut self.docker {
            docker.parse = None;
        }
        for files in self.files.values_mut() {
            files.parse = None;
        }
    }

    /// Returns the settings for a journal, if it is parsed.
    pub fn journal_parser(&self, journal: &Journal) -> Option<Settings> {
        journal.parse.as_ref().or(self.parse.as_ref())?.of_source()
    }
}

/// The collection of pod logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Pods {
    /// The built-in labels to add to each stream. `kubernetes.metadata` adds others.
    #[schemars(with = "Vec<PodLabel>")]
    pub labels: Vec<String>,
    /// How lines become records, and which fields are read: `off`, a format such as `auto`, or a map of settings.
    /// Defaults to `logs.parse`. A pod's annotation `bulkhead/parse` overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
    /// Rules that change the labels of a container or drop its lines, like Prometheus' `relabel_configs`. They
    /// see those labels, and the meta labels of the role `pod`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relabel: Vec<Relabel>,
    /// Alternative lists of rules by name, which follow `relabel`. The first one in the order of the names that keeps a
    /// container applies, and a container that none keeps is dropped.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, Vec<Relabel>>,
}

/// The built-in labels of pod logs. This type is used only to validate their names.
#[derive(JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(dead_code, reason = "its names are read by the derived schema")]
enum PodLabel {
    Namespace,
    Pod,
    Container,
    App,
    Job,
    Stream,
    ContainerRuntime,
}

impl Default for Pods {
    fn default() -> Pods {
        let labels = ["namespace", "pod", "container", "app", "job", "stream", "container_runtime"];
        Pods { labels: labels.map(str::to_owned).into(), parse: None, relabel: Vec::new(), jobs: BTreeMap::new() }
    }
}

/// One set of plain log files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogFiles {
    /// Labels to add to every line of these files. `job` defaults to the name of the set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The encoding of files without a byte order mark, such as `windows-1252`, `shift_jis` or `utf-16le`. Defaults to
    /// UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// How lines become records, and which fields are read: `off`, a format such as `auto`, or a map of settings.
    /// Defaults to `logs.parse`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
}

impl LogFiles {
    /// Returns the configured encoding, or `None` if it is not set or unknown.
    pub fn encoding(&self) -> Option<&'static encoding_rs::Encoding> {
        encoding_rs::Encoding::for_label_no_replacement(self.encoding.as_ref()?.as_bytes())
    }
}

/// The metrics that this node scrapes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Scrape {
    /// Collect the gateway's own metrics, as served at `/metrics`, with the label `job="bulkhead"`.
    #[serde(rename = "self", skip_serializing_if = "Option::is_none")]
    pub own: Option<OwnMetrics>,
    /// Collect this host's CPU, memory, disk, network and pressure metrics, with node-exporter's names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<HostMetrics>,
    /// Collect the metrics of this host's containers and services from cgroup v2, with cAdvisor's names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containers: Option<ContainerMetrics>,
    /// Jobs with a fixed list of targets, by name.
    #[serde(rename = "static", skip_serializing_if = "BTreeMap::is_empty")]
    pub listed: BTreeMap<String, StaticJob>,
    /// Jobs that read their targets from files, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, FileSdJob>,
    /// Jobs that fetch their targets from an HTTP server, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub http: BTreeMap<String, crate::HttpSdJob>,
    /// Jobs that discover their targets in the Kubernetes API, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kubernetes: BTreeMap<String, crate::KubernetesJob>,
    /// Scrape the targets of the Prometheus operator's ServiceMonitors and PodMonitors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servicemonitors: Option<Monitors>,
    /// Separate settings for PodMonitors. If not set, those of `servicemonitors` apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub podmonitors: Option<Monitors>,
    /// Scrape the targets of the Prometheus operator's Probes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<Monitors>,
    /// Scrape the targets of the Prometheus operator's ScrapeConfigs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrapeconfigs: Option<Monitors>,
    /// Scrape pods that have the annotation `prometheus.io/scrape: "true"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotated_pods: Option<AnnotatedPods>,
}

impl Scrape {
    /// Returns every job that the configuration names: the key of its section, its name and its settings.
    pub fn jobs(&self) -> impl Iterator<Item = (&'static str, &String, &ScrapeSettings)> {
        let listed = self.listed.iter().map(|(name, job)| ("static", name, &job.requested));
        let files = self.files.iter().map(|(name, job)| ("files", name, &job.requested));
        let http = self.http.iter().map(|(name, job)| ("http", name, &job.requested));
        let kubernetes = self.kubernetes.iter().map(|(name, job)| ("kubernetes", name, &job.requested));
        listed.chain(files).chain(http).chain(kubernetes)
    }

    /// Returns the same jobs as [`Scrape::jobs`], to change their settings.
    pub fn jobs_mut(&mut self) -> impl Iterator<Item = (&'static str, &String, &mut ScrapeSettings)> {
        let listed = self.listed.iter_mut().map(|(name, job)| ("static", name, &mut job.requested));
        let files = self.files.iter_mut().map(|(name, job)| ("files", name, &mut job.requested));
        let http = self.http.iter_mut().map(|(name, job)| ("http", name, &mut job.requested));
        let kubernetes = self.kubernetes.iter_mut().map(|(name, job)| ("kubernetes", name, &mut job.requested));
        listed.chain(files).chain(http).chain(kubernetes)
    }

    /// Returns the credentials of all jobs, and of the servers that list targets.
    pub fn accesses(&self) -> impl Iterator<Item = TargetAccess<'_>> {
        self.jobs().map(|(.., job)| job.access()).chain(self.http.values().map(|job| job.discovery.access()))
    }

    /// Returns the sections for objects of the Prometheus operator that are present, with their paths.
    pub fn operator_sections(&self) -> impl Iterator<Item = (&'static str, &Monitors)> {
        let sections = [
            ("scrape.servicemonitors", &self.servicemonitors),
            ("scrape.podmonitors", &self.podmonitors),
            ("scrape.probes", &self.probes),
            ("scrape.scrapeconfigs", &self.scrapeconfigs),
        ];
        sections.into_iter().filter_map(|(path, section)| Some((path, section.as_ref()?)))
    }

    /// Returns the paths of the sections that are present and need the Kubernetes API.
    pub fn kubernetes_sections(&self) -> impl Iterator<Item = &'static str> {
        let roles = (!self.kubernetes.is_empty()).then_some("scrape.kubernetes");
        let annotated = self.annotated_pods.as_ref().map(|_| "scrape.annotated_pods");
        roles.into_iter().chain(self.operator_sections().map(|(path, _)| path)).chain(annotated)
    }
}
