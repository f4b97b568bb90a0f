//! Keeps the outcome of relabelling for targets whose objects have not changed.
//!
//! Objects are immutable and shared, so their addresses identify a target's labels without building them.

use crate::discovered::{DiscoveredTarget, Source, TargetDefaults};
use crate::relabel::{self, Collector, Outcome};
use metrics::relabel::Rules;
use std::collections::HashMap;
use std::sync::Arc;

/// The addresses of the objects that a target is built from, and its position within them. It is valid only while those
/// objects are referenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Identity {
    objects: [usize; 6],
    position: [u32; 4],
}

impl Identity {
    /// Takes at most six addresses and four indices.
    pub(crate) fn new(objects: &[usize], position: &[usize]) -> Identity {
        debug_assert!(objects.len() <= 6 && position.len() <= 4);
        let index = |at: usize| position.get(at).map_or(0, |index| u32::try_from(*index).unwrap_or(u32::MAX));
        Identity {
            objects: std::array::from_fn(|at| objects.get(at).copied().unwrap_or(0)),
            position: std::array::from_fn(index),
        }
    }
}

/// Returns the address of an object, or 0 without one.
pub(crate) fn address_of<'a, T: 'a>(object: impl Into<Option<&'a Arc<T>>>) -> usize {
    object.into().map_or(0, |object| Arc::as_ptr(object).addr())
}

/// A source for which equal identities imply equal labels.
pub(crate) trait Identified: Source + 'static {
    fn identity(&self) -> Identity;
}

/// Outcomes of relabelling, kept from one round to the next for targets whose objects are unchanged.
#[derive(Debug, Default)]
pub(crate) struct RelabelCache(HashMap<Identity, Outcome>);

impl RelabelCache {
    /// Relabels new targets and collects all. Outcomes hold their objects, so no other object can reuse their
    /// addresses.
    pub(crate) fn round<S: Identified>(
        &mut self,
        found: impl IntoIterator<Item = S>,
        defaults: &Arc<TargetDefaults>,
        rules: &Rules,
        keep_dropped: usize,
    ) -> Collector {
        let empty = HashMap::with_capacity(self.0.len());
        let mut before = std::mem::replace(&mut self.0, empty);
        let mut collector = Collector::new(keep_dropped);
        for found in found {
            let identity = found.identity();
            let outcome = self.0.entry(identity).or_insert_with(|| {
                before.remove(&identity).unwrap_or_else(|| {
                    relabel::target(DiscoveredTarget { defaults: defaults.clone(), source: Arc::new(found) }, rules)
                })
            });
            collector.add(outcome.clone());
        }
        collector
    }

    /// Returns the outcome of a target in the last round.
    pub(crate) fn outcome(&self, found: &impl Identified) -> Option<&Outcome> {
        self.0.get(&found.identity())
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
