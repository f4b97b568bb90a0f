//! Settings of the built-in metrics: `scrape.self`, `scrape.host` and `scrape.containers`.

use crate::unit::{self, DurationText, PathText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(15);

/// The gateway's own metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OwnMetrics {
    /// How often the metrics are collected, from 100ms to 1d. The first collection happens at startup.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Labels for all series, other than `job` and `instance`. The Helm chart sets `namespace`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

impl Default for OwnMetrics {
    fn default() -> OwnMetrics {
        OwnMetrics { interval: INTERVAL_DEFAULT, labels: BTreeMap::new() }
    }
}

/// The metrics of the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HostMetrics {
    /// How often the metrics are collected, from 100ms to 1d. The first collection happens at startup.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// The value of the label `job`.
    pub job: String,
    /// Where the host's `/proc` is mounted.
    #[schemars(with = "PathText")]
    pub proc: PathBuf,
    /// Where the host's `/sys` is mounted, for `hwmon`.
    #[schemars(with = "PathText")]
    pub sys: PathBuf,
    /// Where the host's root file system is mounted, for the usage of file systems.
    #[schemars(with = "PathText")]
    pub root: PathBuf,
    /// A directory whose files `*.prom` hold further series in Prometheus' text format.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub textfile: Option<PathBuf>,
    /// Collect temperatures, fan speeds, voltages and power.
    pub hwmon: bool,
    /// Collect the states of systemd's units, from the D-Bus socket below `root`.
    pub systemd: bool,
    /// Collect the state of the clock's synchronisation.
    pub timex: bool,
}

impl Default for HostMetrics {
    fn default() -> HostMetrics {
        HostMetrics {
            interval: INTERVAL_DEFAULT,
            job: "host".to_owned(),
            proc: "/proc".into(),
            sys: "/sys".into(),
            root: "/".into(),
            textfile: None,
            hwmon: false,
            systemd: false,
            timex: false,
        }
    }
}

/// The metrics of the containers and services on the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ContainerMetrics {
    /// How often the metrics are collected, from 100ms to 1d. The first collection happens at startup.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// The value of the label `job`.
    pub job: String,
    /// Where the host's `/proc` is mounted, for the traffic of containers.
    #[schemars(with = "PathText")]
    pub proc: PathBuf,
    /// Where the host's `/sys` is mounted. The cgroups are in its directory `fs/cgroup`.
    #[schemars(with = "PathText")]
    pub sys: PathBuf,
    /// Also collect the metrics of systemd's services.
    pub services: bool,
    /// The labels of a container that its series get as `container_label_NAME`. `"*"` stands for all of them.
    pub container_labels: Vec<String>,
}

impl Default for ContainerMetrics {
    fn default() -> ContainerMetrics {
        let HostMetrics { interval, proc, sys, .. } = HostMetrics::default();
        let container_labels = ["com.docker.compose.project", "com.docker.compose.service"].map(String::from).into();
        ContainerMetrics { interval, job: "containers".to_owned(), proc, sys, services: true, container_labels }
    }
}
