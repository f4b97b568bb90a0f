//! A [`Volume`] whose directories are [`SimulatedDisk`]s. Limitation: changes to directories are durable immediately.

use crate::disk::Disk;
use crate::simulated_disk::{Outage, SimulatedDisk};
use crate::volume::Volume;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

#[derive(Clone)]
pub struct SimulatedVolume {
    seed: u64,
    directories: Arc<Mutex<BTreeMap<String, SimulatedDisk>>>,
    outage: Arc<Mutex<Option<Outage>>>,
}

/// Returns what follows `directory` in `path`, if `path` is that directory or lies below it.
fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    path.strip_prefix(directory).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl SimulatedVolume {
    pub fn new(seed: u64) -> SimulatedVolume {
        SimulatedVolume { seed, directories: Arc::default(), outage: Arc::default() }
    }

    pub fn directory(&self, path: &str) -> SimulatedDisk {
        let seed = xxhash_rust::xxh3::xxh3_64_with_seed(path.as_bytes(), self.seed);
        let new_disk = || {
            let disk = SimulatedDisk::new(seed);
            disk.set_outage(*self.outage.lock());
            disk
        };
        self.directories.lock().entry(path.to_owned()).or_insert_with(new_disk).clone()
    }

    /// Begins an outage of all directories, or ends it with `None`.
    pub fn set_outage(&self, outage: Option<Outage>) {
        *self.outage.lock() = outage;
        for disk in self.disks() {
            disk.set_outage(outage);
        }
    }

    pub fn disks(&self) -> Vec<SimulatedDisk> {
        self.directories.lock().values().cloned().collect()
    }
}

impl Volume for SimulatedVolume {
    fn disk(&self, path: &str) -> Arc<dyn Disk> {
        Arc::new(self.directory(path))
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.directory(path);
        Ok(())
    }

    fn directories(&self, path: &str) -> io::Result<Vec<String>> {
        if *self.outage.lock() == Some(Outage::Everything) {
            return Err(io::Error::other("input/output error (injected)"));
        }
        let directories = self.directories.lock();
        let used = directories.iter().filter(|(_, disk)| disk.used() > 0).map(|(known, _)| known.as_str());
        let inner = used.filter_map(|known| if path.is_empty() { Some(known) } else { below(known, path) });
        let names: BTreeSet<&str> = inner.filter_map(|rest| rest.split('/').find(|part| !part.is_empty())).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn remove_directory(&self, path: &str) -> io::Result<()> {
        self.directories.lock().retain(|known, _| below(known, path).is_none());
        Ok(())
    }

    fn rename_directory(&self, from: &str, to: &str) -> io::Result<()> {
        let mut directories = self.directories.lock();
        let moved: Vec<_> = directories.extract_if(.., |known, _| below(known, from).is_some()).collect();
        for (path, disk) in moved {
            directories.insert(format!("{to}{}", &path[from.len()..]), disk);
        }
        Ok(())
    }
}
