//! Notes when the instances of a service have begun to send, and with which version, to find deploys and restarts.
//!
//! An instance is identified by `service.instance.id`, or else by its pod and its process.

use super::periods::MINUTE_MS;
use crate::instance::NAME_BYTES_MAX;
use crate::span::{SpanResource, first_text};
use crate::value::head;
use api::Start;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const INSTANCES_MAX: usize = 128;
/// The instances that appear this soon after the first one were probably running before.
const GRACE_MS: u64 = 30_000;

/// The times of the first and the last request of each version and instance.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Starts(BTreeMap<(String, u64), (u64, u64)>);

impl Starts {
    pub(super) fn add(&mut self, origin: &SpanResource, at_ms: u64, seen_ms: u64) {
        let text = |key| first_text(origin.attributes(), &[key]).unwrap_or_default();
        let identity = ["service.instance.id", "k8s.pod.name", "host.name", "process.pid"].map(text).join("\n");
        let version = head(&text("service.version"), NAME_BYTES_MAX).to_owned();
        self.note((version, xxhash_rust::xxh3::xxh3_64(identity.as_bytes())), (at_ms, seen_ms));
    }

    pub(super) fn note(&mut self, key: (String, u64), times: (u64, u64)) {
        if self.0.len() < INSTANCES_MAX || self.0.contains_key(&key) {
            let known = self.0.entry(key).or_insert(times);
            *known = (known.0.min(times.0), known.1.max(times.1));
        }
    }

    pub(super) fn merge(&mut self, other: Starts) {
        for (key, times) in other.0 {
            self.note(key, times);
        }
    }

    /// Makes room for new instances, by forgetting those that have not sent since `from_ms`. They are kept until then,
    /// because they show that the version after them was a deploy.
    pub(super) fn keep_from(&mut self, from_ms: u64) {
        if self.0.len() > INSTANCES_MAX / 2 {
            self.0.retain(|_, (_, last_ms)| *last_ms >= from_ms);
        }
    }

    /// Returns the number of instances that have sent since `from_ms`.
    pub(super) fn running_since(&self, from_ms: u64) -> u64 {
        self.0.values().filter(|(_, last_ms)| *last_ms >= from_ms).count() as u64
    }

    /// Returns the starts since `from_ms`, oldest first. Those of one version within a minute are one. `first_ms` is
    /// the time of the service's first record.
    pub(super) fn since(&self, from_ms: u64, first_ms: u64) -> Vec<Start> {
        let mut instances: Vec<((u64, u64), &str)> =
            self.0.iter().map(|((version, _), times)| (*times, &**version)).collect();
        instances.sort();
        let running_ms = instances.first().map_or(0, |((at_ms, _), _)| first_ms.max(*at_ms).saturating_add(GRACE_MS));
        let mut last_seen: BTreeMap<&str, u64> = BTreeMap::new();
        let mut previous = "";
        let mut starts: Vec<Start> = Vec::new();
        for ((at_ms, last_ms), version) in instances {
            // A rollback is a deploy too.
            let seen_ms = last_seen.entry(version).or_default();
            let is_deploy = !version.is_empty() && version != previous && *seen_ms + MINUTE_MS < at_ms;
            *seen_ms = last_ms.max(*seen_ms);
            previous = version;
            if at_ms < from_ms.max(running_ms) {
                continue;
            }
            match starts.last_mut().filter(|last| last.version == version && at_ms < last.at_ms + MINUTE_MS) {
                Some(last) => last.instances += 1,
                None => starts.push(Start { at_ms, version: version.to_owned(), is_deploy, instances: 1 }),
            }
        }
        starts
    }
}
