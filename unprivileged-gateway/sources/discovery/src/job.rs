//! Scrape jobs and their targets, which providers publish and scrape loops consume.
//!
//! A job holds its targets and settings by value, so it can be compared and outlives its provider.

use crate::Access;
use crate::discovered::{DiscoveredTarget, TargetDefaults};
use metrics::relabel::{Rule, RuleError, Rules};
use model::labels::Labels;
use model::names::Names;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use telemetry::problems::Tally;
use tokio::sync::watch;

/// Targets that are scraped in the same way ("scrape pool" in Prometheus).
#[derive(Clone, Debug)]
pub struct Job {
    /// `static/NAME`, `files/NAME`, `http/NAME`, `kubernetes/NAME`, `serviceMonitor/NAMESPACE/NAME/INDEX`,
    /// `podMonitor/...`, `probe/NAMESPACE/NAME`, `scrapeConfig/...`, `annotated_pods` or `profiles/...`.
    pub id: Arc<str>,
    pub settings: Arc<Settings>,
    /// The targets after relabelling. Their keys are unique.
    pub targets: Vec<Arc<Target>>,
    /// Up to [`Settings::keep_dropped`] of the targets that a rule dropped, for the web UI.
    pub dropped: Vec<Dropped>,
    /// The number of all dropped targets.
    pub dropped_total: usize,
    /// Tells users why the job, or a part of it, is not scraped.
    pub problem: Option<String>,
    /// Warns users of settings that are not applied as written, such as a timeout longer than the interval.
    pub notice: Option<String>,
    /// Tells users why the job has no targets. It is only set if there is no `problem`.
    pub empty_reason: Option<String>,
    /// Whether that reason is probably a mistake.
    pub is_mismatched: bool,
    /// Compares the pods whose annotations ask for this job with those that have a target.
    pub annotated_pods: Option<Tally>,
}

/// Why discovery has found nothing.
pub(crate) enum Emptiness {
    /// There is nothing to scrape at present, as for a service without pods.
    Idle(String),
    /// The job names labels or a port that nothing has.
    Mismatch(String),
}

impl Job {
    pub fn new(id: &str, settings: Settings, targets: Vec<Arc<Target>>) -> Job {
        Job {
            id: id.into(),
            settings: settings.into(),
            targets,
            dropped: Vec::new(),
            dropped_total: 0,
            problem: None,
            notice: None,
            empty_reason: None,
            is_mismatched: false,
            annotated_pods: None,
        }
    }

    /// Whether only one member of a cluster scrapes this target.
    pub fn shares(&self, target: &Target) -> bool {
        self.settings.clustered && !target.options.is_of_this_node
    }

    /// Prepends a problem of the provider to the job's own.
    pub(crate) fn with_problem(self, problem: Option<String>) -> Job {
        Job { problem: joined(problem.into_iter().chain(self.problem)), ..self }
    }

    /// Sets `empty_reason` if the job has no targets. `search` is called only if no target was dropped either.
    pub(crate) fn explained(self, search: impl FnOnce() -> Emptiness) -> Job {
        if !self.targets.is_empty() || self.problem.is_some() {
            return self;
        }
        let emptiness = match self.dropped_total {
            0 => search(),
            1 => Emptiness::Idle("the relabelling rules drop the only target that was found".to_owned()),
            count => Emptiness::Idle(format!("the relabelling rules drop all {count} targets that were found")),
        };
        match emptiness {
            Emptiness::Idle(reason) => Job { empty_reason: Some(reason), ..self },
            Emptiness::Mismatch(reason) => Job { empty_reason: Some(reason), is_mismatched: true, ..self },
        }
    }

    /// Returns the job of the last round if this one is no different, and remembers the result in `last`.
    pub(crate) fn or_unchanged(self, last: &mut Option<Arc<Job>>) -> Arc<Job> {
        let job = last.take().filter(|before| before.is(&self)).unwrap_or_else(|| Arc::new(self));
        last.insert(job).clone()
    }

    /// Whether both jobs have the same settings, targets and messages.
    pub fn is(&self, other: &Job) -> bool {
        let same_settings =
            Arc::ptr_eq(&self.settings, &other.settings) || self.problem.is_some() && self.targets.is_empty();
        let messages =
            |job: &Job| (job.problem.clone(), job.notice.clone(), job.empty_reason.clone(), job.dropped_total);
        same_settings
            && messages(self) == messages(other)
            && self.annotated_pods == other.annotated_pods
            && self.targets.len() == other.targets.len()
            && self.targets.iter().zip(&other.targets).all(|(one, other)| Arc::ptr_eq(one, other))
            && self.dropped.iter().zip(&other.dropped).all(|(one, other)| one.discovered.is(&other.discovered))
    }
}

/// Joins messages for users into one, if there are any.
pub(crate) fn joined(messages: impl IntoIterator<Item = String>) -> Option<String> {
    messages.into_iter().reduce(|all, next| format!("{all}; {next}"))
}

/// A scrape target, created by [`crate::relabel`].
///
/// A new `Arc` may hold an equal target, if only [`Target::discovered`] has changed.
#[derive(Clone, Debug)]
pub struct Target {
    /// The labels that are added to each of its series. No name begins with `__`.
    pub labels: Labels,
    /// The target before relabelling. Comparisons ignore it.
    pub discovered: DiscoveredTarget,
    /// The rules that turned `discovered` into `labels`.
    pub rules: Rules,
    pub https: bool,
    /// The address as `host:port`. It always has a port.
    pub address: Arc<str>,
    /// The path and query, beginning with `/`.
    pub path: Arc<str>,
    /// The job's interval, unless a rule set `__scrape_interval__`.
    pub interval: Duration,
    /// The job's timeout, unless a rule set `__scrape_timeout__`. It never exceeds the interval.
    pub timeout: Duration,
    /// The xxHash64 of the final labels, including `__address__`, `__scheme__`, `__metrics_path__` and `__param_*`. It
    /// determines which node owns the target, and when in the interval it is scraped.
    pub key: u64,
    pub options: TargetOptions,
}

/// The rarely used settings of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetOptions {
    /// The address was written without a port, so the `Host` header has none.
    pub is_port_implied: bool,
    /// Overrides [`Settings::native_histograms`].
    pub native_histograms: Option<bool>,
    /// Overrides [`Settings::classic_histograms`].
    pub classic_histograms: Option<bool>,
    /// The address is on loopback, and `instance` was not stated.
    pub has_loopback_instance: bool,
    /// `instance` has the name of this node, and no other member can scrape the target.
    pub is_of_this_node: bool,
}

impl PartialEq for Target {
    fn eq(&self, other: &Target) -> bool {
        let requested = |target: &Target| (target.key, target.https, target.interval, target.timeout, target.options);
        requested(self) == requested(other)
            && self.address == other.address
            && self.path == other.path
            && self.labels == other.labels
    }
}

impl Eq for Target {}

impl Target {
    /// Returns the URL as it may be shown or stored, without the values of its query.
    pub fn masked_url(&self) -> String {
        let url = self.url();
        // The gateway itself asks for the length of a profile.
        let is_own = |query: &str| query.strip_prefix("seconds=").is_some_and(|value| value.parse::<u16>().is_ok());
        if self.path.split_once('?').is_some_and(|(_, query)| !is_own(query)) { config::mask_url(&url) } else { url }
    }

    /// Returns the whole URL, such as `http://10.0.0.1:9100/metrics`. Its query may hold a credential.
    pub fn url(&self) -> String {
        format!("{}://{}{}", if self.https { "https" } else { "http" }, self.address, self.path)
    }
}

/// A target that a relabelling rule dropped.
#[derive(Clone, Debug)]
pub struct Dropped {
    pub discovered: DiscoveredTarget,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    Protobuf,
    OpenMetrics1,
    OpenMetrics0,
    Text1,
    #[default]
    Text0,
}

/// How the targets of a job are scraped, and how the response is processed.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The default for [`Target::interval`].
    pub interval: Duration,
    /// The default for [`Target::timeout`]. It never exceeds the interval.
    pub timeout: Duration,
    /// The formats to request, in order of preference. An empty list means all, with protobuf first if
    /// `native_histograms` is set.
    pub protocols: Vec<Protocol>,
    /// The format of a response without a usable content type. With `None`, such a scrape fails.
    pub fallback: Option<Protocol>,
    pub native_histograms: bool,
    /// Whether to keep the classic buckets of a histogram that also has native ones.
    pub classic_histograms: bool,
    pub names: Names,
    pub honor_labels: bool,
    pub honor_timestamps: bool,
    pub track_timestamps_staleness: bool,
    pub follow_redirects: bool,
    /// Disables name resolution. Targets from pod annotations may only connect to the pod's own address.
    pub only_addresses: bool,
    pub limits: Limits,
    pub metric_relabel: Arc<Rules>,
    /// The credentials and TLS settings. Targets from annotations have none.
    pub access: Arc<Access>,
    /// Whether the targets are distributed over the cluster. Otherwise every node scrapes every target.
    pub clustered: bool,
    /// The maximum number of dropped targets that are kept for display.
    pub keep_dropped: usize,
}

impl Settings {
    /// Returns the defaults with this interval. The timeout is Prometheus' default, capped at the interval.
    pub(crate) fn every(interval: Duration, clustered: bool) -> Settings {
        Settings { interval, clustered, timeout: config::SCRAPE_TIMEOUT.min(interval), ..Settings::default() }
    }

    /// Compiles rules of the job, which may use UTF-8 names only if the job keeps them.
    pub(crate) fn rules(&self, rules: &[Rule]) -> Result<Rules, RuleError> {
        Rules::with_utf8(rules, self.names == Names::Utf8)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval: config::SCRAPE_INTERVAL,
            timeout: config::SCRAPE_TIMEOUT,
            protocols: Vec::new(),
            fallback: Some(Protocol::Text0),
            native_histograms: true,
            classic_histograms: true,
            names: Names::default(),
            honor_labels: false,
            honor_timestamps: true,
            track_timestamps_staleness: false,
            follow_redirects: true,
            only_addresses: false,
            limits: Limits::default(),
            metric_relabel: Arc::default(),
            access: Arc::default(),
            clustered: true,
            keep_dropped: 100,
        }
    }
}

impl TargetDefaults {
    /// Returns defaults with the scheme `http`, the path `/metrics` and no parameters.
    pub fn new(job: &str, settings: &Settings) -> TargetDefaults {
        TargetDefaults {
            job: job.to_owned(),
            labels: BTreeMap::new(),
            https: false,
            path: "/metrics".to_owned(),
            params: BTreeMap::new(),
            interval: settings.interval,
            timeout: settings.timeout,
            names: settings.names,
        }
    }
}

/// The limits above which a whole scrape fails. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of samples after metric relabelling.
    pub samples: u64,
    /// The maximum number of targets in the job. If there are more, all of them fail.
    pub targets: u64,
    pub labels: u64,
    /// The maximum length of a label name in bytes.
    pub label_name: u64,
    /// The maximum length of a label value in bytes.
    pub label_value: u64,
    /// The maximum size of the uncompressed body in bytes.
    pub body: u64,
    /// The maximum number of buckets of a native histogram. Its resolution is reduced until it fits.
    pub buckets: u64,
}

/// Decides which node scrapes a target. The cluster implements it; a standalone node owns every target.
pub trait TargetOwnership: Send + Sync + 'static {
    /// Whether this node currently owns the target with this [`Target::key`].
    fn owns(&self, key: u64) -> bool;

    /// Returns a counter that increases whenever a result of [`TargetOwnership::owns`] may have changed. Once its
    /// sender is dropped, ownership never changes again.
    fn changes(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    /// Registers a scrape loop and its targets, for the status and the watchdog.
    fn watch(&self, _targets: crate::JobRegistry, _is_behind: IsBehind) {}

    /// Returns where providers report the lists that this node lacks.
    fn missing_lists(&self) -> crate::MissingLists {
        crate::MissingLists::default()
    }
}

/// Whether a scrape loop is behind its schedule at this time.
pub type IsBehind = Box<dyn Fn(tokio::time::Instant) -> bool + Send + Sync>;

/// A node without a cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct SingleNode;

impl TargetOwnership for SingleNode {
    fn owns(&self, _: u64) -> bool {
        true
    }
}
