//! Stores how far delivery has got beyond a destination's cursor, so that a reload or a restart does not repeat what
//! the other tenants have received while one of them held the cursor back (ADR 26).
//!
//! The files belong to the destination's registration in one WAL, so they follow a rename. What they state stays true,
//! so an outdated file only causes repeats. For that reason the progress is not synced, and is ignored if it is
//! damaged.

use super::repeats::RepeatRules;
use crate::ledger::Counted;
use crate::{SignalLog, Store};
use config::Routing;
use process::route::RouteSettings;
use process::{FieldTest, Selector};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use wal::{DestinationId, Disk, Durability, Log};

const DIRECTORY: &str = "progress";
/// The directory of the files of versions up to 0.3, which were named after the destination.
const OLD_DIRECTORY: &str = "tenants";

/// The configured labels of each file source, by its name. Conditions can match them.
pub type SourceLabels = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub counted: Counted,
    /// The positions of the tenants under each version of the rules, oldest first.
    pub generations: Vec<Generation>,
    #[serde(skip_serializing_if = "RepeatRules::is_empty")]
    pub repeats: RepeatRules,
}

/// The delivery position of each tenant, under one version of the rules that assign records to tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Generation {
    pub routing: Routing,
    pub labels: SourceLabels,
    /// The position of every tenant that is not in `behind`.
    pub upto: u64,
    pub behind: BTreeMap<String, u64>,
    /// The frames after a tenant's position that are finished too, because they have overtaken its backlog.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overtaken: BTreeMap<String, Vec<Range<u64>>>,
}

impl Generation {
    /// Returns the progress of a destination without tenants that has these frames beyond its cursor.
    pub fn of_overtaken(ranges: Vec<Range<u64>>) -> Generation {
        let upto = ranges.iter().map(|seqs| seqs.end).max().unwrap_or(0);
        // All records belong to the unnamed tenant. Its position is 0, so that only the ranges count as finished.
        let behind = [(String::new(), 0)].into();
        Generation { upto, behind, overtaken: [(String::new(), ranges)].into(), ..Generation::default() }
    }

    /// Returns the position below which the records of a tenant are finished.
    pub fn position(&self, tenant: &str) -> u64 {
        self.behind.get(tenant).copied().unwrap_or(self.upto)
    }

    pub fn is_finished(&self, tenant: &str, seq: u64) -> bool {
        seq < self.position(tenant) || self.overtaken.get(tenant).into_iter().flatten().any(|seqs| seqs.contains(&seq))
    }

    /// Returns how many of these frames are not finished for a tenant.
    pub(crate) fn unfinished_frames(&self, tenant: &str, seqs: &Range<u64>) -> u64 {
        let start = self.position(tenant).clamp(seqs.start, seqs.end);
        let overtaken = self.overtaken.get(tenant).into_iter().flatten();
        let finished = overtaken.map(|range| range.end.min(seqs.end).saturating_sub(range.start.max(start))).sum();
        (seqs.end - start).saturating_sub(finished)
    }

    /// Returns the highest number of these frames that are not finished for any one tenant.
    pub(crate) fn most_unfinished_frames(&self, seqs: &Range<u64>) -> u64 {
        let of_others = seqs.end - self.upto.clamp(seqs.start, seqs.end);
        self.behind.keys().map(|tenant| self.unfinished_frames(tenant, seqs)).fold(of_others, u64::max)
    }

    pub fn has_same_rules(&self, other: &Generation) -> bool {
        self.routing == other.routing && self.labels == other.labels
    }

    /// Gives each tenant the further one of its two positions. `other` must have the same rules.
    pub fn merge(&mut self, other: &Generation) {
        let upto = self.upto.max(other.upto);
        let names = self.behind.keys().chain(other.behind.keys());
        let positions = names.map(|name| (name.clone(), self.position(name).max(other.position(name))));
        self.behind = positions.filter(|(_, position)| *position < upto).collect();
        self.upto = upto;

        let mut overtaken = std::mem::take(&mut self.overtaken);
        for (name, ranges) in &other.overtaken {
            overtaken.entry(name.clone()).or_default().extend_from_slice(ranges);
        }
        overtaken.retain(|name, ranges| {
            ranges.retain(|seqs| seqs.end > self.position(name));
            join_ranges(ranges);
            !ranges.is_empty()
        });
        self.overtaken = overtaken;
    }
}

/// Sorts ranges, and joins those that touch or overlap.
pub(crate) fn join_ranges(ranges: &mut Vec<Range<u64>>) {
    ranges.sort_unstable_by_key(|seqs| seqs.start);
    ranges.dedup_by(|later, earlier| {
        let is_joined = later.start <= earlier.end;
        if is_joined {
            earlier.end = earlier.end.max(later.end);
        }
        is_joined
    });
}

/// The files of one destination in one WAL.
pub struct ProgressFiles {
    disk: Arc<dyn Disk>,
    stem: String,
}

fn stem(log: &Log, id: &DestinationId) -> String {
    format!("{}-{:016x}", log.name(), log.registration(id).unwrap_or_default())
}

impl ProgressFiles {
    pub fn new(store: &Store, log: &Log, id: &DestinationId) -> ProgressFiles {
        ProgressFiles { disk: store.directory().volume().disk(DIRECTORY), stem: stem(log, id) }
    }

    /// A file that is missing or damaged has the default value.
    fn read_json<T: Default + serde::de::DeserializeOwned>(&self, extension: &str) -> io::Result<T> {
        let bytes = wal::if_present(self.disk.read_file(&format!("{}.{extension}", self.stem)))?;
        Ok(serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default())
    }

    pub fn read(&self) -> io::Result<Progress> {
        self.read_json("json")
    }

    pub fn write(&self, progress: &Progress) -> io::Result<()> {
        self.disk.replace_file(&format!("{}.json", self.stem), &serde_json::to_vec(progress)?, Durability::Cached)
    }

    /// Returns what an archive has saved about its last batch.
    pub fn read_plan<T: Default + serde::de::DeserializeOwned>(&self) -> io::Result<T> {
        self.read_json("plan")
    }

    pub fn write_plan(&self, plan: &impl Serialize) -> io::Result<()> {
        self.disk.replace_file(&format!("{}.plan", self.stem), &serde_json::to_vec(plan)?, Durability::Synced)
    }

    /// Returns the end of the backlog that the destination last had when any of it was handed over to another member.
    pub fn handed_over_upto(&self) -> io::Result<u64> {
        self.read_json("handed")
    }

    pub(crate) fn note_hand_over(&self, upto: u64) -> io::Result<()> {
        self.disk.replace_file(&format!("{}.handed", self.stem), upto.to_string().as_bytes(), Durability::Synced)
    }
}

/// Returns the positions that a version up to 0.3 has saved, if it had the rules of `current`.
pub fn read_old(store: &Store, log: &Log, id: &DestinationId, current: &Generation) -> Option<Generation> {
    #[derive(Deserialize)]
    struct OldFile {
        owner: u64,
        upto: u64,
        behind: BTreeMap<String, u64>,
    }

    let name = format!("{}.{}.json", id.as_str().replace('/', "."), log.name());
    let bytes =
        crate::saved_state::read_at_start(&name, || store.directory().volume().disk(OLD_DIRECTORY).read_file(&name))?;
    let OldFile { owner, upto, behind } = serde_json::from_slice(&bytes).ok()?;

    // The file identifies its owner by a hash of the registration and the rules.
    let registered = log.stats().destinations.into_iter().find(|known| known.id == *id);
    let registered_at = registered.map(|known| known.registered_at);
    let rules = format!("{registered_at:?} {} {:?}", old_description(&current.routing)?, current.labels);
    (owner == xxhash_rust::xxh3::xxh3_64(rules.as_bytes())).then(|| Generation { upto, behind, ..current.clone() })
}

/// Returns the text by which those versions identified their rules, or `None` for rules that they could not express.
fn old_description(routing: &Routing) -> Option<String> {
    let route = routing.route().filter(|route| route.held_back.is_empty())?;
    let RouteSettings { selector, tenant_rules, tenant_fields, default_tenant, .. } = route;
    let rule = |(selector, name): &(Selector, String)| Some(format!("({}, {name:?})", old_conditions(selector)?));
    let rules = tenant_rules.iter().map(rule).collect::<Option<Vec<_>>>()?.join(", ");
    Some(format!(
        "Some(RouteSettings {{ selector: {}, tenant_rules: [{rules}], tenant_fields: {tenant_fields:?}, \
         default_tenant: {default_tenant:?} }})",
        old_conditions(&selector)?
    ))
}

fn old_conditions(selector: &Selector) -> Option<String> {
    let Selector::All(fields) = selector else { return None };
    let field = |field: &Selector| {
        let Selector::Field { name, test: FieldTest { matches, not, bounds }, .. } = field else { return None };
        Some(format!("({name:?}, Condition {{ matches: {matches:?}, not: {not:?}, bounds: {bounds:?} }})"))
    };
    Some(format!("[{}]", fields.iter().map(field).collect::<Option<Vec<_>>>()?.join(", ")))
}

/// Removes the files of the destinations that a WAL no longer has.
pub(crate) fn remove_unused(store: &Store, shard: &SignalLog) {
    let disk = store.directory().volume().disk(DIRECTORY);
    let stems: Vec<String> = shard.ledgers().keys().map(|id| stem(&shard.log, id)).collect();
    for name in disk.list().unwrap_or_default() {
        let is_own = name.split('-').next() == Some(shard.log.name());
        if is_own && !stems.iter().any(|stem| name.starts_with(stem)) {
            let _ = disk.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generation(upto: u64, behind: &[(&str, u64)]) -> Generation {
        let behind = behind.iter().map(|(name, position)| (name.to_string(), *position)).collect();
        Generation { upto, behind, ..Generation::default() }
    }

    #[test]
    fn the_rules_of_version_0_3_are_described_as_that_version_did() {
        let selector = r#"{ "status": { "ge": 500 } }"#;
        let routing = Routing { selector: serde_json::from_str(selector).unwrap(), ..Routing::default() };
        let expected = "Some(RouteSettings { selector: [(\"status\", Condition { matches: None, not: None, bounds: \
                        [(AtLeast, \"500\")] })], tenant_rules: [], tenant_fields: [], default_tenant: \"\" })";
        assert_eq!(old_description(&routing).unwrap(), expected);
    }

    #[test]
    fn a_merge_gives_each_tenant_its_further_position() {
        let mut current = generation(50, &[("a", 10), ("b", 20), ("d", 5)]);
        current.merge(&generation(90, &[("a", 30), ("c", 40), ("d", 1)]));
        assert_eq!(current, generation(90, &[("a", 30), ("c", 50), ("d", 5)]));
    }
}
