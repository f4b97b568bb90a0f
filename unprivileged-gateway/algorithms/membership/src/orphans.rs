//! Tracks the last known backlog of each member, and which backlogs are orphaned WALs.
//!
//! Members report their own backlog and relay the reports of absent members, so that a node that was itself absent
//! catches up. A backlog is orphaned when its member has declared that it leaves it behind, or has been absent for some
//! time. It is cleared when the member returns.
//!
//! The volume of an ephemeral member, a collector pod or an edge may go away with its node, and another disk may then
//! use the same name. So such a *disk* has an entry under a name of its own, `NODE@DISK`, which is never a member. Its
//! reports are numbered with their time. The backlog is *lost* when they cease, and is forgotten a day later. Earlier
//! versions take such an entry for a member that they have not met, and relay it.
//!
//! Invariant: of two reports about a member, the later one by incarnation and number wins. A member that is present
//! overrides that order, since clocks may go backwards. Limitations: a member that reached no other is not listed, the
//! figures of one that crashed are seconds old, and a partitioned member cannot be distinguished from a dead one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bytes::{Put, Reader};
use crate::member::{Member, NAME_BYTES_MAX};
use crate::ring::Name;

/// The maximum length of the list. It applies even to peers that have the cluster key.
pub const ORPHANS_MAX: usize = 1_000;
/// The maximum number of relayed reports in a packet. With the sender's own report, they fit even with the longest
/// names.
const RELAYED_MAX: usize = 5;

/// The number of hexadecimal digits of a disk's ID in the name of its entry.
const DISK_DIGITS: usize = 12;
/// A member reports its disk every 5 s, and a container that restarts keeps the disk.
const LOST_AFTER: Duration = Duration::from_secs(30);
const LOST_FOR_MS: u64 = 24 * 3_600_000;
/// Two times of one report differ by less than this, although they were computed at different moments.
const SAME_REPORT_MS: u64 = 2_000;

/// The size of the backlog of a member or a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogReport {
    pub member: Name,
    /// The start of the member that made the report.
    pub incarnation: u64,
    /// The number of the report, from 1. It is 0 for a member that has not reported yet.
    pub number: u64,
    pub records: u64,
    pub bytes: u64,
}

impl BacklogReport {
    /// The number of the report in which a member declares that it leaves this backlog behind.
    pub const DECLARED: u64 = u64::MAX;

    /// Returns the report about a disk that may go away with its node. `disk` is its ID in hexadecimal digits.
    pub fn of_disk(node: &str, disk: &str, at_ms: u64, records: u64, bytes: u64) -> BacklogReport {
        let node = &node[..node.floor_char_boundary(NAME_BYTES_MAX - 1 - DISK_DIGITS)];
        let member = format!("{node}@{disk:0>DISK_DIGITS$.DISK_DIGITS$}").into();
        BacklogReport { member, incarnation: 0, number: at_ms, records, bytes }
    }

    /// Returns the name of the node, if this is a report of [`BacklogReport::of_disk`].
    pub fn node_of_disk(&self) -> Option<&str> {
        let (node, disk) = self.member.rsplit_once('@')?;
        (self.incarnation == 0 && disk.len() == DISK_DIGITS).then_some(node)
    }

    fn order(&self) -> (u64, u64) {
        (self.incarnation, self.number)
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.u48(self.incarnation);
        for number in [self.number, self.records, self.bytes] {
            out.bytes(&number.to_le_bytes());
        }
        let name = &self.member[..self.member.floor_char_boundary(NAME_BYTES_MAX)];
        out.bytes(&[name.len() as u8]);
        out.bytes(name.as_bytes());
    }

    /// Reads reports until the end of the input. Returns `None` if any of them is invalid.
    pub(crate) fn read_all(mut r: Reader<'_>) -> Option<Vec<BacklogReport>> {
        let mut all = Vec::new();
        while !r.is_empty() {
            let incarnation = r.u48()?;
            let number = r.u64()?;
            let records = r.u64()?;
            let bytes = r.u64()?;
            all.push(BacklogReport { member: r.text(NAME_BYTES_MAX)?.into(), incarnation, number, records, bytes });
        }
        Some(all)
    }
}

/// The last report about a member, and whether its backlog is orphaned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownBacklog {
    pub report: BacklogReport,
    /// The time in Unix milliseconds at which the member's absence was noticed, or 0 if it is present. It is for
    /// display only.
    pub since_ms: u64,
    pub is_orphaned: bool,
}

#[derive(Clone, Debug)]
struct BacklogEntry {
    known: KnownBacklog,
    /// The start of the absence, on the caller's clock. It is reset by a restart, since this node has yet to contact
    /// the others.
    absent_since: Option<Duration>,
    /// Whether this is a disk whose node is already known to be silent.
    is_silent: bool,
}

impl From<BacklogReport> for BacklogEntry {
    fn from(report: BacklogReport) -> BacklogEntry {
        BacklogEntry::new(KnownBacklog { report, since_ms: 0, is_orphaned: false })
    }
}

impl BacklogEntry {
    fn new(known: KnownBacklog) -> BacklogEntry {
        BacklogEntry { known, absent_since: None, is_silent: false }
    }
}

/// The known backlogs of the other members, by name.
#[derive(Clone, Debug, Default)]
pub struct OrphanedLogs {
    entries: BTreeMap<Name, BacklogEntry>,
    /// The members, this one included, with their incarnations.
    present: BTreeMap<Name, u64>,
    /// The members about which a peer has sent an outdated report.
    corrections: BTreeSet<Name>,
    /// The round-robin position among the reports of absent members.
    turn: usize,
}

impl OrphanedLogs {
    /// Restores the list from the result of [`OrphanedLogs::known`] before a restart.
    pub fn restore(known: impl IntoIterator<Item = KnownBacklog>) -> OrphanedLogs {
        let entry = |known: KnownBacklog| (known.report.member.clone(), BacklogEntry::new(known));
        OrphanedLogs { entries: known.into_iter().take(ORPHANS_MAX).map(entry).collect(), ..OrphanedLogs::default() }
    }

    /// Sets the current members, including this node.
    pub fn set_members(&mut self, members: &[Member]) {
        self.present.clear();
        for Member { info, .. } in members {
            // The previous start of a member may be listed for some seconds more, at another address.
            let incarnation = self.present.entry(info.name.clone()).or_default();
            *incarnation = info.incarnation.max(*incarnation);
        }
        let own = members.iter().find(|member| member.is_self).map(|member| &member.info.name);
        for (member, incarnation) in self.present.clone().into_iter().filter(|(name, _)| Some(name) != own) {
            match self.entries.get_mut(&member).filter(|entry| entry.known.report.incarnation == incarnation) {
                // The member has declared its backlog and has not left yet.
                Some(entry) if entry.known.report.number == BacklogReport::DECLARED => {}
                Some(entry) => *entry = entry.known.report.clone().into(),
                None => self.insert(BacklogReport { member, incarnation, number: 0, records: 0, bytes: 0 }),
            }
        }
    }

    /// Applies a report from its member, or one that another member relayed.
    pub fn receive(&mut self, report: BacklogReport) {
        if self.is_listed_as_lost(&report) {
            return;
        }
        let known = self.entries.get(&report.member).map(|entry| entry.known.report.order());
        let is_current = match self.present.get(&report.member) {
            // This node has no entry about itself.
            Some(incarnation) => *incarnation == report.incarnation && known.is_some(),
            None => true,
        };
        if is_current && known.is_none_or(|known| known < report.order()) {
            self.insert(report);
        } else if report.records > 0 && known.is_some_and(|known| known > report.order()) {
            self.corrections.insert(report.member);
        }
    }

    /// Whether this is the last report of a lost disk, with the time that another member has computed for it.
    fn is_listed_as_lost(&self, report: &BacklogReport) -> bool {
        let Some(BacklogEntry { known, is_silent: true, .. }) = self.entries.get(&report.member) else { return false };
        report.records > 0 && known.report.number.abs_diff(report.number) <= SAME_REPORT_MS
    }

    /// Applies the final report of a leaving member, which overrides all other reports.
    pub fn declare(&mut self, report: BacklogReport) {
        self.insert(BacklogReport { number: BacklogReport::DECLARED, ..report });
    }

    /// Applies the current backlog of a disk, which overrides all other reports. Returns the report as it is stored.
    pub fn refresh_disk(&mut self, mut report: BacklogReport) -> BacklogReport {
        if let Some(entry) = self.entries.get(&report.member) {
            report.number = report.number.max(entry.known.report.number.saturating_add(1));
        }
        self.insert(report.clone());
        report
    }

    /// Applies the last report about a disk whose node has fallen silent, so that the next tick finds it lost.
    pub fn lose_disk(&mut self, report: BacklogReport) {
        let known = self.entries.get(&report.member).map(|entry| entry.known.report.number);
        if known.is_some_and(|known| report.number <= known.saturating_add(SAME_REPORT_MS)) {
            return;
        }

        let name = report.member.clone();
        self.insert(report);
        if let Some(entry) = self.entries.get_mut(&name) {
            entry.is_silent = true;
        }
    }

    /// Whether a member or a disk of this name has a backlog.
    pub fn has_backlog(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.known.report.records > 0)
    }

    /// Inserts a report. If the list is full, the oldest absent member without a backlog is evicted, or for a member
    /// the oldest disk.
    fn insert(&mut self, report: BacklogReport) {
        if self.entries.len() >= ORPHANS_MAX && !self.entries.contains_key(&report.member) {
            let reports = self.entries.values().map(|entry| &entry.known.report);
            let spare = reports.filter(|report| report.records == 0 && !self.present.contains_key(&report.member));
            let mut evicted = spare.min_by_key(|report| report.incarnation);
            if evicted.is_none() && report.node_of_disk().is_none() {
                let disks = self.known().map(|known| &known.report).filter(|report| report.node_of_disk().is_some());
                evicted = disks.min_by_key(|report| report.number);
            }
            let Some(oldest) = evicted.map(|report| report.member.clone()) else { return };
            self.entries.remove(&oldest);
            self.corrections.remove(&oldest);
        }
        self.entries.insert(report.member.clone(), report.into());
    }

    /// Tracks absent members, and returns the backlogs that have become orphaned. Call it about every second.
    pub fn tick(&mut self, now: Duration, now_ms: u64, orphaned_after: Duration) -> Vec<BacklogReport> {
        let is_expired = |report: &BacklogReport| {
            report.node_of_disk().is_some() && now_ms.saturating_sub(report.number) >= LOST_FOR_MS
        };
        self.entries.retain(|_, entry| !is_expired(&entry.known.report));

        let mut orphaned = Vec::new();
        for (member, BacklogEntry { known, absent_since, is_silent }) in &mut self.entries {
            let is_declared = known.report.number == BacklogReport::DECLARED;
            if known.report.records == 0 || known.is_orphaned || (self.present.contains_key(member) && !is_declared) {
                continue;
            }

            let absent_for = now.saturating_sub(*absent_since.get_or_insert(now));
            if known.report.node_of_disk().is_some() {
                known.is_orphaned = *is_silent || absent_for >= LOST_AFTER;
                known.since_ms = if known.is_orphaned { known.report.number } else { 0 };
            } else {
                known.is_orphaned = is_declared || absent_for >= orphaned_after;
                if known.since_ms == 0 {
                    known.since_ms = now_ms;
                }
            }
            if known.is_orphaned {
                orphaned.push(known.report.clone());
            }
        }
        orphaned
    }

    /// Returns the reports to relay with this node's next report: corrections first, then the backlogs of absent
    /// members and of lost disks in turn. `own` is the number of this node's own reports in the packet.
    pub fn take_relayed(&mut self, own: usize) -> Vec<BacklogReport> {
        let room = (1 + RELAYED_MAX).saturating_sub(own);
        let corrected = std::iter::from_fn(|| self.corrections.pop_first()).take(room);
        let mut relayed: Vec<&BacklogReport> =
            corrected.filter_map(|member| self.entries.get(&member)).map(|entry| &entry.known.report).collect();

        let is_absent = |known: &KnownBacklog| match known.report.node_of_disk() {
            Some(_) => known.is_orphaned,
            None => known.report.records > 0 && !self.present.contains_key(&known.report.member),
        };
        let known = self.entries.values().map(|entry| &entry.known);
        let absent: Vec<_> = known.filter(|known| is_absent(known)).map(|known| &known.report).collect();
        for _ in 0..absent.len().min(room - relayed.len()) {
            self.turn = (self.turn + 1) % absent.len();
            relayed.push(absent[self.turn]);
        }
        relayed.into_iter().cloned().collect()
    }

    /// Returns the state that must survive a restart.
    pub fn known(&self) -> impl Iterator<Item = &KnownBacklog> {
        self.entries.values().map(|entry| &entry.known)
    }

    pub fn orphans(&self) -> impl Iterator<Item = &KnownBacklog> {
        self.known().filter(|known| known.is_orphaned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{MemberInfo, MemberState};
    use crate::seal::OVERHEAD;
    use crate::settings::PACKET_BYTES_MAX;

    const AFTER: Duration = Duration::from_secs(300);

    fn report(member: &str, incarnation: u64, number: u64, records: u64) -> BacklogReport {
        BacklogReport { member: member.into(), incarnation, number, records, bytes: records * 100 }
    }

    /// Sets the members to the node `me` and these others, with their incarnations.
    fn sees(list: &mut OrphanedLogs, others: &[(&str, u64)]) {
        let member = |(name, incarnation): &(&str, u64)| {
            let addr = ([127, 0, 0, 1], 1).into();
            let state = MemberState::Participant;
            let name = Name::from(*name);
            let incarnation = *incarnation;
            let is_self = &*name == "me";
            let info = MemberInfo { name, addr, http: addr, hand_over: 0, state, incarnation, config_hash: 0 };
            Member { info, is_self, rtt: None, since: Duration::ZERO }
        };
        list.set_members(&[("me", 1)].iter().chain(others).map(member).collect::<Vec<_>>());
    }

    /// Returns the orphans after this many seconds, with their numbers of records.
    fn orphans_at(list: &mut OrphanedLogs, seconds: u64) -> Vec<(String, u64)> {
        list.tick(Duration::from_secs(seconds), 1 + seconds * 1000, AFTER);
        list.orphans().map(|known| (known.report.member.to_string(), known.report.records)).collect()
    }

    #[test]
    fn a_backlog_is_orphaned_when_its_member_stays_away_and_cleared_when_it_returns() {
        // The member returns as the same process after a partition, as a new one, or with a clock that went back.
        for returned in [40, 41, 30] {
            let mut list = OrphanedLogs::default();
            sees(&mut list, &[("a", 40), ("empty", 50)]);
            for one in [report("a", 40, 2, 7), report("a", 40, 1, 99), report("empty", 50, 1, 0), report("me", 1, 1, 5)]
            {
                list.receive(one);
            }
            assert_eq!(
                (orphans_at(&mut list, 0), orphans_at(&mut list, 1000)),
                (vec![], vec![]),
                "the backlog of a present member is not orphaned"
            );
            sees(&mut list, &[]);
            assert_eq!((orphans_at(&mut list, 1001), orphans_at(&mut list, 1300)), (vec![], vec![]));
            assert_eq!(orphans_at(&mut list, 1301), [("a".to_owned(), 7)]);
            assert_eq!(list.orphans().next().map(|known| known.since_ms), Some(1_001_001));
            sees(&mut list, &[("a", returned)]);
            assert_eq!(orphans_at(&mut list, 1302), [], "incarnation {returned}");
        }
    }

    #[test]
    fn a_declared_backlog_is_orphaned_at_once_and_until_another_incarnation_appears() {
        let mut list = OrphanedLogs::default();
        sees(&mut list, &[("a", 40)]);
        list.declare(report("a", 40, 0, 7));
        list.receive(report("a", 40, 9, 7));
        assert_eq!(orphans_at(&mut list, 0).len(), 1);
        sees(&mut list, &[("a", 40), ("b", 99)]);
        assert_eq!(orphans_at(&mut list, 1).len(), 1, "a declared backlog stays orphaned while its member is leaving");
        sees(&mut list, &[("a", 30)]);
        assert_eq!(orphans_at(&mut list, 2), []);
    }

    #[test]
    fn a_node_that_was_absent_catches_up_through_relayed_reports() {
        let mut away = OrphanedLogs::default();
        let mut stayed = OrphanedLogs::default();
        away.receive(report("handed-over", 40, 1, 7));
        stayed.receive(report("handed-over", 40, 2, 0));
        stayed.receive(report("crashed", 50, 1, 3));
        let mut away = OrphanedLogs::restore(away.known().cloned());
        for report in away.take_relayed(1) {
            stayed.receive(report);
        }
        for report in stayed.take_relayed(1) {
            away.receive(report);
        }
        for list in [&mut away, &mut stayed] {
            assert_eq!((orphans_at(list, 0), orphans_at(list, 300)), (vec![], vec![("crashed".to_owned(), 3)]));
        }
    }

    #[test]
    fn a_disk_is_lost_when_its_reports_cease_and_is_forgotten_after_a_day() {
        let disk = |id, at_ms, records| BacklogReport::of_disk("a", id, at_ms, records, records);
        let lost_at = |list: &mut OrphanedLogs, seconds: u64| {
            list.tick(Duration::from_secs(seconds), seconds * 1000, Duration::from_secs(300));
            list.orphans().map(|known| (known.report.records, known.since_ms)).collect::<Vec<_>>()
        };
        let mut list = OrphanedLogs::default();
        sees(&mut list, &[("a", 40)]);
        for seconds in [1, 21, 41] {
            list.receive(disk("d1", seconds * 1000, 7));
            assert_eq!(lost_at(&mut list, seconds), []);
        }
        assert_eq!(list.take_relayed(1), [], "a disk that reports needs no relay");

        list.receive(disk("d2", 50_000, 0));
        assert_eq!(lost_at(&mut list, 71), [(7, 41_000)], "another disk of the same member does not end the loss");
        assert_eq!(list.take_relayed(1), [disk("d1", 41_000, 7)]);
        assert_eq!(lost_at(&mut list, 40 + LOST_FOR_MS / 1000).len(), 1);
        assert_eq!(lost_at(&mut list, 41 + LOST_FOR_MS / 1000), []);
    }

    #[test]
    fn lost_disks_do_not_displace_a_member() {
        let mut list = OrphanedLogs::default();
        for n in 0..=ORPHANS_MAX {
            list.lose_disk(BacklogReport::of_disk(&n.to_string(), "d", 1, 1, 1));
        }
        list.receive(report("member", 1, 1, 7));
        assert!(list.has_backlog("member") && list.known().count() == ORPHANS_MAX);
    }

    #[test]
    fn a_lost_disk_is_reported_once_although_another_member_has_a_later_time_for_it() {
        let disk = |at_ms| BacklogReport::of_disk("a", "d", at_ms, 7, 7);
        let mut list = OrphanedLogs::default();
        list.lose_disk(disk(1_000));
        assert_eq!(list.tick(Duration::from_secs(40), 40_000, Duration::MAX).len(), 1);
        list.receive(disk(1_003));
        for seconds in [41, 100] {
            assert_eq!(list.tick(Duration::from_secs(seconds), seconds * 1_000, Duration::MAX), []);
            assert_eq!(list.orphans().count(), 1);
        }
    }

    #[test]
    fn the_list_is_bounded_and_every_backlog_is_relayed_in_packets_that_fit() {
        let mut list = OrphanedLogs::default();
        let name = |n: usize| format!("{n:0>NAME_BYTES_MAX$}");
        list.receive(report("empty", 1, 1, 0));
        for n in 0..=ORPHANS_MAX {
            list.receive(report(&name(n), 1, 1, 1));
        }
        assert_eq!(list.known().map(|known| known.report.records).sum::<u64>(), ORPHANS_MAX as u64);
        let mut relayed_members = BTreeSet::new();
        for _ in 0..ORPHANS_MAX / RELAYED_MAX {
            let mut body = Vec::new();
            let reports = [vec![report(&name(0), 1, 1, 1)], list.take_relayed(1)].concat();
            for report in &reports {
                report.write(&mut body);
            }
            assert!(body.len() + OVERHEAD <= PACKET_BYTES_MAX);
            assert_eq!(BacklogReport::read_all(Reader(&body)).as_ref(), Some(&reports));
            assert_eq!(BacklogReport::read_all(Reader(&body[..body.len() - 1])), None);
            relayed_members.extend(reports.into_iter().map(|report| report.member));
        }
        assert_eq!(relayed_members.len(), ORPHANS_MAX);
    }
}
