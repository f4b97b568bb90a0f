//! The settings on which the watches of the Kubernetes API depend.

use config::{Config, Kubernetes, Pull, Scrape};
use model::pod_metadata::MetadataRule;

#[derive(Clone, Debug, PartialEq)]
pub struct WatchSettings {
    pub(super) kubernetes: Option<Kubernetes>,
    /// The section `scrape` without the jobs that do not use the API.
    pub(super) scrape: Scrape,
    pub(super) pull: Option<Pull>,
    pub(super) metadata: Vec<MetadataRule>,
    pub(super) reads_events: bool,
}

impl WatchSettings {
    pub fn of(config: &Config) -> WatchSettings {
        let mut scrape = config.scrape.clone().unwrap_or_default();
        scrape.own = None;
        scrape.host = None;
        scrape.listed.clear();
        scrape.files.clear();
        scrape.http.clear();
        let pull = config.profiles.as_ref().and_then(|profiles| profiles.pull.clone());
        let reads_events = config.logs.as_ref().is_some_and(|logs| logs.events.is_some());
        let metadata = config.metadata_rules();
        WatchSettings { kubernetes: config.kubernetes.clone(), scrape, pull, metadata, reads_events }
    }
}
