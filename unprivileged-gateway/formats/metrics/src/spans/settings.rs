//! The settings of an [`super::Analyzer`], and the mark by which gateways avoid counting a span twice.

use crate::derived::{INSTANCE, SeriesSettings};
use model::counted::Counted;
use serde::{Deserialize, Serialize};

/// The maximum length of each list of attribute names in the settings.
pub const NAMES_MAX: usize = 20;
/// The attributes that span metrics have unless they are excluded.
pub const DEFAULT_DIMENSIONS: [&str; 6] =
    ["service.name", "span.name", "span.kind", "status.code", "service.instance.id", INSTANCE];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub span_metrics: Option<SpanMetricsSettings>,
    pub graph: Option<GraphSettings>,
    pub calls: CallSettings,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SpanMetricsSettings {
    pub series: SeriesSettings,
    pub series_per_resource_max: usize,
    pub namespace: String,
    /// Whether durations are in seconds instead of milliseconds.
    pub is_in_seconds: bool,
    /// Pairs of an attribute and its default value, which may be empty.
    pub dimensions: Vec<(String, String)>,
    /// Those of [`DEFAULT_DIMENSIONS`] that are omitted.
    pub excluded: Vec<String>,
    /// The further dimensions of the metric of span events. If there are none, that metric is off.
    pub event_dimensions: Vec<(String, String)>,
    /// The attributes by which destinations choose tenants. A series keeps those of its spans' resource.
    pub tenant_attributes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GraphSettings {
    pub series: SeriesSettings,
    /// Whether the label `virtual_node` names the side that has no span.
    pub has_virtual_node_label: bool,
}

/// How calls are recognised, for the service graph and the local view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CallSettings {
    /// How long a half waits for the other one.
    pub wait_ns: u64,
    pub waiting_max: usize,
    pub dimensions: Vec<String>,
    /// The attributes that name a callee without spans, in order of preference.
    pub peer_attributes: Vec<String>,
    /// The attributes that mark and name a database, in order of preference.
    pub database_attributes: Vec<String>,
}

impl Default for CallSettings {
    fn default() -> CallSettings {
        CallSettings {
            // SDKs export every 5 s, and the two halves come from different processes.
            wait_ns: 10_000_000_000,
            waiting_max: 100_000,
            dimensions: Vec::new(),
            peer_attributes: ["peer.service", "service.peer.name"].map(String::from).into(),
            database_attributes: ["db.name", "db.namespace", "db.system.name", "db.system"].map(String::from).into(),
        }
    }
}

impl Settings {
    /// Returns the metrics that these settings produce.
    pub fn counts(&self) -> Counted {
        let span_metrics = self.span_metrics.as_ref().map(|_| Counted::SPAN_METRICS);
        span_metrics.unwrap_or_default().with(self.graph.as_ref().map(|_| Counted::SERVICE_GRAPH).unwrap_or_default())
    }
}
