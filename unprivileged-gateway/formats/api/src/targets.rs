//! Scrape targets, in the format of Prometheus' API with additional fields.
//!
//! The label sets are a type parameter, so that the server can serialise those of many targets without copying them.

use crate::NodeAnswer;
use std::collections::BTreeMap;
use std::sync::Arc;

pub type LabelSet = BTreeMap<String, String>;

deserializable!(
    pub struct TargetsResponse<D: Default = TargetsData> {
        /// Always `success`.
        pub status: String,
        pub data: D,
    }

    #[serde(rename_all = "camelCase")]
    pub struct TargetsData<L: Default = LabelSet> {
        pub active_targets: Vec<Target<L>>,
        pub dropped_targets: Vec<DroppedTarget<L>>,
        /// The number of dropped targets per job, which may exceed the number that is listed.
        pub dropped_target_counts: BTreeMap<Arc<str>, usize>,
        /// The number of active targets that match, before `offset` and `limit` apply.
        pub total: usize,
        pub jobs: Vec<ScrapeJob>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct Target<L: Default = LabelSet> {
        pub discovered_labels: L,
        pub labels: L,
        pub scrape_pool: Arc<str>,
        pub scrape_url: String,
        pub global_url: String,
        pub last_error: Arc<str>,
        /// Why scrapes were skipped since the last one. It is empty if none were.
        pub last_skipped: Arc<str>,
        /// Describes the samples that the last scrape discarded. It is empty if there were none.
        pub last_warning: Arc<str>,
        /// The time in RFC 3339 format. It is in the year 1 before the first scrape.
        pub last_scrape: String,
        pub down_since_ms: Option<i64>,
        /// Identifies the target within its job.
        pub key: String,
        /// The duration in seconds.
        pub last_scrape_duration: f64,
        #[cfg_attr(test, schemars(extend("enum" = ["up", "down", "unknown"])))]
        pub health: String,
        pub scrape_interval: String,
        pub scrape_timeout: String,
        /// The node that scrapes the target.
        pub owner: Arc<str>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct DroppedTarget<L: Default = LabelSet> {
        pub discovered_labels: L,
        pub scrape_pool: Arc<str>,
    }

    /// The totals of one job. Filters do not affect them.
    #[serde(rename_all = "camelCase")]
    pub struct ScrapeJob {
        pub id: Arc<str>,
        /// Why the job, or a part of it, cannot be scraped.
        pub problem: Option<String>,
        /// Describes settings that are not applied as written.
        pub notice: Option<String>,
        /// The discovery step that found nothing, if the job has no targets and no problem.
        pub empty_reason: Option<String>,
        pub scrape_interval: String,
        pub up: usize,
        pub down: usize,
        pub unknown: usize,
        /// The number of discovered targets that a node outside this response scrapes.
        pub elsewhere: usize,
        pub dropped: usize,
    }
);

serializable!(
    pub struct RelabelingResponse<L = LabelSet> {
        pub steps: Vec<RelabelingStep<L>>,
    }

    pub struct RelabelingStep<L = LabelSet> {
        pub action: &'static str,
        /// The labels after the rule, or null if it dropped the target.
        pub labels: Option<L>,
    }

    /// What a target returns now, with secrets masked.
    pub struct TargetResponse {
        pub content_type: String,
        /// The size of the whole body.
        pub bytes: usize,
        /// Whether `text` is only the first 256 KiB of the body.
        pub is_cut: bool,
        pub text: String,
    }
);
