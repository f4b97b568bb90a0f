//! Tracks the lists from which this gateway has no targets, because they are empty or have not arrived.
//!
//! A new member of a cluster compares them with those of the other members before it takes its share of the targets.
//! A list therefore has the same name on every member. The names are also shown to users.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

type Names = Mutex<BTreeSet<String>>;

/// The missing lists of all providers. Clones refer to the same lists.
#[derive(Clone, Debug, Default)]
pub struct MissingLists(Arc<Mutex<Vec<Weak<Names>>>>);

/// The missing lists of one provider. They count until the last clone is dropped. The default reports them to nobody.
#[derive(Clone, Debug, Default)]
pub struct MissingReport {
    all: MissingLists,
    names: Arc<Names>,
}

impl MissingLists {
    /// Adds a provider. The list `first` is missing until the provider knows which lists it has.
    pub fn report(&self, first: &str) -> MissingReport {
        let names = Arc::new(Mutex::new(BTreeSet::from([first.to_owned()])));
        let mut reports = self.0.lock();
        reports.retain(|report| report.strong_count() > 0);
        reports.push(Arc::downgrade(&names));
        MissingReport { all: self.clone(), names }
    }

    pub fn names(&self) -> BTreeSet<String> {
        let reports = self.0.lock();
        reports.iter().filter_map(Weak::upgrade).flat_map(|names| names.lock().clone()).collect()
    }
}

impl MissingReport {
    /// Replaces the provider's missing lists. Call it after the targets of the other lists have been published.
    pub fn set(&self, names: impl IntoIterator<Item = String>) {
        *self.names.lock() = names.into_iter().collect();
    }

    /// Adds another provider, as [`MissingLists::report`] does.
    pub(crate) fn another(&self, first: &str) -> MissingReport {
        self.all.report(first)
    }
}
