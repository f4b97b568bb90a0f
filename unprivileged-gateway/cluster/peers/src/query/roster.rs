//! Remembers the members and collectors that hold records, so that a query names those that are away.
//!
//! A node is remembered for as long as this gateway retains records. The list is kept on the disk and is fetched from
//! the other members, so it survives a roll-out. Times are in Unix milliseconds.
//!
//! Limitation: nodes are identified by their names, so one that crashes and returns with an empty disk is not named.

use crate::cluster::MISSED_FOR;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

const NODES_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 512;
/// A node that has disappeared without a word may only be cut off, and still receive records for this long.
const CUT_OFF_MS: u64 = MISSED_FOR.as_millis() as u64;

/// What a member says when it leaves permanently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Departure {
    pub(crate) name: String,
    /// Its incarnation number.
    pub(crate) life: u64,
    /// Its records up to this time have stayed behind. It is 0 if another member has all of them.
    pub(crate) missing_until_ms: u64,
    /// Whether a member that starts under the same name does not have those records either.
    pub(crate) is_disk_lost: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    /// The incarnation number of a member, or `None` for a collector.
    life: Option<u64>,
    first_ms: u64,
    last_ms: u64,
    departure: Option<Departure>,
    /// The end of the records that were lost with an earlier disk.
    lost_until_ms: u64,
}

/// The time range of a query of earlier records.
#[derive(Clone, Debug)]
pub struct Past {
    pub range_ms: Range<u64>,
    pub need: Need,
}

/// What a query needs of the nodes that have held records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It can use the records that a member has handed over.
    Records,
    /// It cannot: a release needs the node that has held them back, and metrics are not handed over.
    OwnRecords,
    /// It deletes records, so it needs every disk that may still exist.
    Disk,
}

/// A node whose records in a period a query lacks.
#[derive(Debug, PartialEq)]
pub(super) struct Gap {
    pub(super) is_member: bool,
    pub(super) period_ms: Range<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Roster(BTreeMap<String, Known>);

impl Roster {
    fn entry(&mut self, name: &str, first_ms: u64) -> Option<&mut Known> {
        let has_room = self.0.len() < NODES_MAX && name.len() <= NAME_BYTES_MAX || self.0.contains_key(name);
        has_room.then(|| self.0.entry(name.to_owned()).or_insert(Known { first_ms, ..Known::default() }))
    }

    /// Notes that a node is present. Returns whether it is a new one.
    pub(super) fn see(&mut self, name: &str, life: Option<u64>, now_ms: u64) -> bool {
        let Some(known) = self.entry(name, now_ms) else { return false };
        let is_new = known.last_ms == 0 || known.life != life;
        known.life = life;
        known.last_ms = known.last_ms.max(now_ms);
        is_new
    }

    pub(super) fn depart(&mut self, departure: Departure, now_ms: u64) {
        self.see(&departure.name, Some(departure.life), now_ms);
        let Some(known) = self.0.get_mut(&departure.name) else { return };
        if departure.is_disk_lost {
            known.lost_until_ms = known.lost_until_ms.max(departure.missing_until_ms);
        }
        known.departure = Some(departure);
    }

    /// Adds what another member knows.
    pub(super) fn merge(&mut self, other: Roster) {
        for (name, theirs) in other.0 {
            let Some(known) = self.entry(&name, theirs.first_ms) else { continue };
            if theirs.last_ms > known.last_ms {
                known.life = theirs.life;
                known.last_ms = theirs.last_ms;
            }
            known.first_ms = known.first_ms.min(theirs.first_ms);
            known.lost_until_ms = known.lost_until_ms.max(theirs.lost_until_ms);
            known.departure = theirs.departure.filter(|it| Some(it.life) == known.life).or(known.departure.take());
        }
    }

    /// The nodes that were present when this process stopped have probably kept running until now.
    pub(super) fn resume(&mut self, saved_ms: u64, now_ms: u64) {
        /// The nodes are looked for several times within this time.
        const PRESENT_MS: u64 = 5_000;
        for known in self.0.values_mut().filter(|known| known.last_ms + PRESENT_MS >= saved_ms && !known.has_left()) {
            known.last_ms = now_ms;
        }
    }

    /// Forgets the records before a time, and the nodes that have no others.
    pub(super) fn keep_from(&mut self, from_ms: u64) {
        self.0.retain(|_, known| known.last_ms >= from_ms);
        for known in self.0.values_mut() {
            known.first_ms = known.first_ms.max(from_ms);
        }
    }

    /// Returns what a query lacks of each node. `is_present` says whether the query has reached it.
    pub(super) fn gaps(&self, past: &Past, now_ms: u64, is_present: impl Fn(&str) -> bool) -> BTreeMap<String, Gap> {
        let gap = |(name, known): (&String, &Known)| {
            let until_ms = match &known.departure {
                _ if is_present(name) && past.need == Need::Disk => return None,
                _ if is_present(name) => known.lost_until_ms,
                Some(departure) if known.has_left() && departure.is_disk_lost && past.need == Need::Disk => {
                    return None;
                }
                Some(departure) if known.has_left() && past.need == Need::Records => {
                    departure.missing_until_ms.max(known.lost_until_ms)
                }
                _ if !known.has_left() && now_ms < known.last_ms + CUT_OFF_MS => now_ms,
                _ => known.last_ms,
            };
            let period_ms = known.first_ms..until_ms;
            // A record may be older than its node, and a member may have taken a backlog or a history of any age.
            let may_be_old_enough =
                known.life.is_some() || known.first_ms <= past.range_ms.end.saturating_add(CUT_OFF_MS);
            let overlaps = past.range_ms.start <= until_ms && may_be_old_enough;
            let gap = Gap { is_member: known.life.is_some(), period_ms };
            (until_ms >= known.first_ms && overlaps).then(|| (name.clone(), gap))
        };
        self.0.iter().filter_map(gap).collect()
    }
}

impl Known {
    fn has_left(&self) -> bool {
        self.departure.as_ref().is_some_and(|departure| Some(departure.life) == self.life)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn roster(missing_until_ms: u64, is_disk_lost: bool) -> Roster {
        let mut roster = Roster::default();
        roster.see("b", Some(1), HOUR);
        roster.depart(Departure { name: "b".into(), life: 1, missing_until_ms, is_disk_lost }, 3 * HOUR);
        // A new member knows only what another one tells it.
        let mut told = Roster::default();
        told.merge(serde_json::from_str(&serde_json::to_string(&roster).unwrap()).unwrap());
        told
    }

    fn missing(roster: &Roster, from_ms: u64, uses_history: bool, is_present: bool) -> Option<Range<u64>> {
        let need = if uses_history { Need::Records } else { Need::OwnRecords };
        let past = Past { range_ms: from_ms..5 * HOUR, need };
        roster.gaps(&past, 5 * HOUR, |_| is_present).remove("b").map(|gap| gap.period_ms)
    }

    #[test]
    fn a_member_that_has_left_is_named_for_the_period_that_it_has_not_handed_over() {
        assert_eq!(missing(&roster(0, false), 0, true, false), None);
        assert_eq!(missing(&roster(0, false), 0, false, false), Some(HOUR..3 * HOUR), "a release lacks all of it");
        assert_eq!(missing(&roster(2 * HOUR, false), 0, true, false), Some(HOUR..2 * HOUR));
        assert_eq!(missing(&roster(2 * HOUR, false), 2 * HOUR + 1, true, false), None);
        assert_eq!(missing(&roster(2 * HOUR, false), 0, true, true), None, "it has returned with its volume");
        assert_eq!(missing(&roster(2 * HOUR, true), 0, true, true), Some(HOUR..2 * HOUR));
    }

    #[test]
    fn a_purge_names_an_absent_member_whose_disk_may_still_exist() {
        let past = Past { range_ms: 0..u64::MAX, need: Need::Disk };
        let is_named =
            |is_disk_lost, is_present| !roster(0, is_disk_lost).gaps(&past, 5 * HOUR, |_| is_present).is_empty();
        assert_eq!([is_named(false, false), is_named(true, false), is_named(false, true)], [true, false, false]);
    }

    #[test]
    fn a_member_is_named_for_a_time_before_its_start() {
        let past = Past { range_ms: 0..1, need: Need::Records };
        assert!(roster(2 * HOUR, false).gaps(&past, 5 * HOUR, |_| false).contains_key("b"));
    }

    #[test]
    fn a_departure_does_not_cover_a_later_crash_and_expires_with_the_records() {
        let mut roster = roster(0, false);
        roster.see("b", Some(2), 4 * HOUR);
        assert_eq!(missing(&roster, 0, true, false), Some(HOUR..4 * HOUR));
        roster.keep_from(4 * HOUR + 1);
        assert_eq!(missing(&roster, 0, true, false), None);
    }
}
