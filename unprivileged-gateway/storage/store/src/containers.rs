//! Remembers the names, images and labels that the probe announces, for the metrics of those containers.

use ipc::ContainerDetails;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The details of one container take at most about 16 KiB.
const CONTAINERS_MAX: usize = 2_000;

struct Known {
    details: Arc<ContainerDetails>,
    used_at: Instant,
}

/// Clones share the state.
#[derive(Clone, Default)]
pub struct KnownContainers(Arc<Mutex<HashMap<String, Known>>>);

impl KnownContainers {
    /// `details` is the probe's JSON. If there is no room, the container that has been unused the longest is forgotten.
    pub fn add(&self, id: &str, details: &str) {
        let Ok(details) = serde_json::from_str(details) else { return };
        let mut all = self.0.lock();
        all.insert(id.to_owned(), Known { details: Arc::new(details), used_at: Instant::now() });
        if all.len() > CONTAINERS_MAX {
            let oldest = all.iter().min_by_key(|(_, known)| known.used_at).map(|(id, _)| id.clone());
            all.remove(&oldest.unwrap_or_default());
        }
    }

    pub fn get(&self, id: &str) -> Option<Arc<ContainerDetails>> {
        let mut all = self.0.lock();
        let known = all.get_mut(id)?;
        known.used_at = Instant::now();
        Some(known.details.clone())
    }
}
