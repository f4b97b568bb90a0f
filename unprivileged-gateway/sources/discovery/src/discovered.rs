//! A target as its provider has found it, before relabelling.
//!
//! It keeps its [`Source`] objects in memory instead of its labels. A label of the source overrides a default.

use crate::duration;
use model::labels::{Labels, LabelsBuilder};
use model::names::Names;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const SCHEME: &str = "__scheme__";
pub(crate) const PATH: &str = "__metrics_path__";
pub(crate) const PARAM: &str = config::PARAMETER_LABEL_PREFIX;
pub(crate) const INTERVAL: &str = "__scrape_interval__";
pub(crate) const TIMEOUT: &str = "__scrape_timeout__";

/// The values that every target of a job has before relabelling, unless discovery sets them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetDefaults {
    pub job: String,
    /// The `labels` of a job in the configuration.
    pub labels: BTreeMap<String, String>,
    pub https: bool,
    pub path: String,
    /// The query parameters. The first value of each becomes the label `__param_NAME`.
    pub params: BTreeMap<String, Vec<String>>,
    pub interval: Duration,
    pub timeout: Duration,
    /// The escaping that is applied to the target's label names after the rules.
    pub names: Names,
}

/// The origin of a target. Its labels are many and long, so they are built only when a rule or a user reads them.
pub trait Source: Debug + Send + Sync {
    /// Sets `__address__`, `__meta_...` and any other labels of the provider.
    fn describe(&self, labels: &mut LabelsBuilder);
}

impl Source for Labels {
    fn describe(&self, labels: &mut LabelsBuilder) {
        for (name, value) in self.iter() {
            labels.set(name, value);
        }
    }
}

/// A target before relabelling.
#[derive(Clone, Debug)]
pub struct DiscoveredTarget {
    pub defaults: Arc<TargetDefaults>,
    pub source: Arc<dyn Source>,
}

impl DiscoveredTarget {
    /// Returns all labels, including `__address__` and `__meta_...`.
    pub fn labels(&self) -> Labels {
        self.editor().finish()
    }

    /// Whether both have the same source object.
    pub fn is(&self, other: &DiscoveredTarget) -> bool {
        std::ptr::addr_eq(Arc::as_ptr(&self.source), Arc::as_ptr(&other.source))
    }

    pub(crate) fn editor(&self) -> LabelsBuilder {
        let mut labels = LabelsBuilder::default();
        self.source.describe(&mut labels);
        let defaults = &*self.defaults;
        let builtin = [
            ("job", defaults.job.as_str()),
            (SCHEME, if defaults.https { "https" } else { "http" }),
            (PATH, &defaults.path),
            (INTERVAL, &duration::print(defaults.interval)),
            (TIMEOUT, &duration::print(defaults.timeout)),
        ];
        for (name, value) in defaults.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain(builtin)
        {
            if labels.get(name).is_empty() {
                labels.set(name, value);
            }
        }
        for (name, values) in &defaults.params {
            let name = format!("{PARAM}{name}");
            if let Some(first) = values.first().filter(|_| labels.get(&name).is_empty()) {
                labels.set(&name, first);
            }
        }
        labels
    }
}
