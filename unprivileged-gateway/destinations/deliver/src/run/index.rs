//! Orders tenants by one property, so that the delivery loop finds the next of thousands without a search.

use super::tenant::TenantName;
use std::collections::BTreeSet;

/// The tenants that have a key, in its order.
pub(super) struct Index<K> {
    entries: BTreeSet<(K, TenantName)>,
    /// The empty name, which precedes all others.
    first_name: TenantName,
}

impl<K> Default for Index<K> {
    fn default() -> Index<K> {
        Index { entries: BTreeSet::new(), first_name: TenantName::default() }
    }
}

impl<K: Copy + Ord> Index<K> {
    pub(super) fn update(&mut self, name: &TenantName, old: Option<K>, new: Option<K>) {
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.entries.remove(&(old, name.clone()));
        }
        if let Some(new) = new {
            self.entries.insert((new, name.clone()));
        }
    }

    pub(super) fn first(&self) -> Option<&(K, TenantName)> {
        self.entries.first()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &(K, TenantName)> {
        self.entries.iter()
    }

    /// Returns the tenants whose keys are at least `from`, and less than `to`.
    pub(super) fn between(&self, from: K, to: K) -> impl DoubleEndedIterator<Item = &(K, TenantName)> {
        self.entries.range((from, self.first_name.clone())..(to, self.first_name.clone()))
    }
}
