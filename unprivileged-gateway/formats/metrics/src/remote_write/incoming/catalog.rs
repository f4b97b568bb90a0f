//! Remembers the metric metadata of remote write 1.0, which arrives in separate requests about once a minute.
//!
//! The metadata is added to each frame that has series of those families, so that a frame is self-describing like a
//! scrape. Limitations: families are keyed only by name, so the last sender wins, and the whole catalog is cleared when
//! it exceeds [`BYTES_MAX`].

use super::super::v2::family_names;
use super::Decoded;
use crate::series::put_family;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// This is enough for about 30,000 typical families.
const BYTES_MAX: usize = 8 << 20;
/// The memory that an entry needs in addition to its strings.
const ENTRY_BYTES: usize = 96;

#[derive(Debug, Default)]
pub struct Catalog {
    /// Each value is a field of a `prometheus.WriteRequest`.
    families: HashMap<Box<str>, Arc<[u8]>>,
    bytes: usize,
}

impl Catalog {
    /// Stores the metadata of a request, and returns the known metadata that the request's series need but lack.
    pub fn complete(&mut self, request: &Decoded<'_>) -> Vec<Arc<[u8]>> {
        let mut field = Vec::new();
        for family in request.families.values() {
            field.clear();
            put_family(&mut field, family.name, family.kind, family.help, family.unit);
            self.insert(family.name, &field);
        }
        let known = |name| family_names(name).find_map(|family| self.families.get_key_value(family));
        let missing = request.names.iter().copied().filter_map(known);
        let missing: BTreeMap<_, _> = missing.filter(|(name, _)| !request.families.contains_key(&***name)).collect();
        missing.into_values().cloned().collect()
    }

    fn insert(&mut self, name: &str, field: &[u8]) {
        let bytes = |field: &[u8]| ENTRY_BYTES + name.len() + field.len();
        if bytes(field) > BYTES_MAX / 64 || self.families.get(name).is_some_and(|known| **known == *field) {
            return;
        }
        if self.bytes + bytes(field) > BYTES_MAX {
            *self = Catalog::default();
        }
        self.bytes += bytes(field);
        if let Some(replaced) = self.families.insert(name.into(), field.into()) {
            self.bytes -= bytes(&replaced);
        }
    }
}
