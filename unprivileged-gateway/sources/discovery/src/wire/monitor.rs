//! Parses the custom resources of the Prometheus operator.
//!
//! Nothing guarantees the shape of a `spec`, since definitions differ by version and may allow anything. Each is
//! therefore read as plain JSON and decoded separately, so that an invalid one does not fail the whole list.

use super::{Kind, ObjectMetadata};
use crate::operator::spec::{Custom, Monitor};
use crate::operator::{PodMonitor, Probe, ScrapeConfig, ServiceMonitor};
use serde::Deserialize;
use serde_json::Value;

const GROUP: &str = "monitoring.coreos.com";

#[derive(Debug, Deserialize)]
pub(crate) struct MonitorWire {
    metadata: ObjectMetadata,
    #[serde(default)]
    spec: Value,
}

pub(crate) struct ServiceMonitors;

impl Kind for ServiceMonitors {
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "ServiceMonitor";
    const PLURAL: &'static str = "servicemonitors";
    type Wire = MonitorWire;
    type Object = ServiceMonitor;

    fn convert(wire: MonitorWire) -> ServiceMonitor {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        Monitor::new(meta, wire.spec)
    }
}

pub(crate) struct PodMonitors;

impl Kind for PodMonitors {
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "PodMonitor";
    const PLURAL: &'static str = "podmonitors";
    type Wire = MonitorWire;
    type Object = PodMonitor;

    fn convert(wire: MonitorWire) -> PodMonitor {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        Monitor::new(meta, wire.spec)
    }
}

pub(crate) struct Probes;

impl Kind for Probes {
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "Probe";
    const PLURAL: &'static str = "probes";
    type Wire = MonitorWire;
    type Object = Probe;

    fn convert(wire: MonitorWire) -> Probe {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        Custom::new(meta, wire.spec)
    }
}

pub(crate) struct ScrapeConfigs;

impl Kind for ScrapeConfigs {
    const GROUP: &'static str = GROUP;
    const VERSION: &'static str = "v1alpha1";
    const KIND: &'static str = "ScrapeConfig";
    const PLURAL: &'static str = "scrapeconfigs";
    type Wire = MonitorWire;
    type Object = ScrapeConfig;

    fn convert(wire: MonitorWire) -> ScrapeConfig {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        Custom::new(meta, wire.spec)
    }
}
