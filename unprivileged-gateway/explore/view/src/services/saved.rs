//! Keeps the baselines of services in a file, so that an incident stays marked after a restart.
//!
//! The file is only a cache. It is not synced, and one that is damaged or of another version is ignored. The counts
//! themselves come from the WAL again. Limitation: baselines expire if the gateway is down for more than 15 minutes.

use super::Services;
use super::combined::COUNTS_VERSION;
use crate::View;
use model::signal::Signal;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use wal::{Disk, Durability, RealDisk};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const FILE: &str = "baselines";

impl Services {
    pub(super) fn baselines(&self) -> Services {
        let mut by_name = self.by_name.clone();
        for service in by_name.values_mut() {
            service.keep_baselines();
        }
        Services { by_name, addresses: self.addresses.clone(), times: Vec::new(), ..*self }
    }
}

impl View {
    /// It covers the stages for traces, because a route is the name of a span, in which they may hide something.
    fn checksum(&self, encoded: &[u8]) -> [u8; 8] {
        let hidden = self.0.storage.lock().outlet.stamp(Signal::Traces);
        xxh3_64_with_seed(encoded, xxh3_64_with_seed(COUNTS_VERSION.as_bytes(), hidden)).to_le_bytes()
    }

    /// Forgets all services with their routes, pods and baselines, also in the file.
    pub(crate) fn forget_services(&self) {
        self.buffers().services = Services::default();
        let path = self.0.storage.lock().directory.join(FILE);
        if let Err(error) = wal::if_present(std::fs::remove_file(&path)) {
            tracing::warn!(path = %path.display(), %error, "cannot delete the saved figures of services");
        }
    }

    pub(crate) fn save_baselines(&self, directory: &Path) -> io::Result<()> {
        let baselines = self.buffers().services.baselines();
        let encoded = rmp_serde::to_vec(&baselines).map_err(io::Error::other)?;
        // `RealDisk::open` would create the directory with a sync.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let disk: &dyn Disk = &RealDisk::open(directory)?;
        disk.replace_file(FILE, &[&self.checksum(&encoded)[..], &encoded].concat(), Durability::Cached)
    }

    /// Does nothing if the view already has services, as it does after a reload.
    pub(crate) fn restore_baselines(&self, directory: &Path) {
        let bytes = std::fs::read(directory.join(FILE)).unwrap_or_default();
        let encoded = bytes.split_first_chunk().filter(|(sum, encoded)| **sum == self.checksum(encoded));
        let saved = encoded.and_then(|(_, encoded)| rmp_serde::from_slice::<Services>(encoded).ok());
        let services = &mut self.buffers().services;
        if let Some(saved) = saved.filter(|_| services.by_name.is_empty()) {
            *services = saved;
        }
    }
}
