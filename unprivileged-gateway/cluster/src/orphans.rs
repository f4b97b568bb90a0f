//! Orphaned WALs: members that reported leaving with undelivered data.
//!
//! An entry is removed when its member appears with another incarnation. Times are shown and never compared, since clocks may go back.
//! A member that reached no other is not listed.

use std::collections::BTreeMap;

/// Limit of the list, even for peers that have the cluster key.
pub const ORPHANS_MAX: usize = 1_000;

/// Undelivered data on a volume that no member has mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrphanedLog {
    pub records: u64,
    pub bytes: u64,
    /// When it left, Unix milliseconds.
    pub since_ms: u64,
    /// Which start of the member that was: the `incarnation` of its record.
    pub incarnation: u64,
}

/// The list, by the name of the member that left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrphanedLogs(BTreeMap<String, OrphanedLog>);

impl OrphanedLogs {
    /// A member reports what it leaves behind. `false`: the list is full.
    pub fn note(&mut self, member: &str, orphan: OrphanedLog) -> bool {
        let has_space = self.0.len() < ORPHANS_MAX || self.0.contains_key(member);
        if has_space {
            self.0.insert(member.to_owned(), orphan);
        }
        has_space
    }

    /// A member is present with this incarnation. `true`: that has changed the list.
    pub fn owner_returned(&mut self, member: &str, seen_incarnation: u64) -> bool {
        let back = self.0.get(member).is_some_and(|orphan| orphan.incarnation != seen_incarnation);
        if back {
            self.0.remove(member);
        }
        back
    }

    pub fn all(&self) -> impl ExactSizeIterator<Item = (&str, &OrphanedLog)> {
        self.0.iter().map(|(member, orphan)| (member.as_str(), orphan))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_removed_when_its_member_has_any_other_incarnation() {
        let orphan =
            |seen_incarnation| OrphanedLog { records: 7, bytes: 900, since_ms: 50, incarnation: seen_incarnation };
        let mut orphans = OrphanedLogs::default();
        assert!(orphans.note("gateway-4", orphan(40)));
        assert!(!orphans.owner_returned("gateway-4", 40), "it is still about to leave");
        assert!(!orphans.owner_returned("gateway-3", 99));
        assert_eq!(orphans.all().count(), 1);
        assert!(orphans.owner_returned("gateway-4", 30), "its clock went back");
        assert_eq!(orphans.all().count(), 0);
        assert!((0..ORPHANS_MAX).all(|n| orphans.note(&n.to_string(), orphan(1))));
        assert!(!orphans.note("one more", orphan(1)) && orphans.note("7", orphan(2)));
    }
}
