//! Collects the usage of file systems.
//!
//! A dead network mount blocks forever, so a separate thread queries all mounts. Until that thread returns, file
//! systems are skipped and no other thread is started.

use super::SampleWriter;
use super::files::{HostReadError, Reason, Root, malformed};
use metrics::series::Type::Gauge;
use nix::sys::statfs::{Statfs, statfs};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The timeout for querying all mounts.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of mounts that become series.
const MOUNTS_MAX: usize = 1024;
/// The trees that are excluded, as in node-exporter.
const EXCLUDED_POINTS: [&str; 3] = ["/dev", "/proc", "/sys"];
/// The mounts below these directories belong to units and containers.
const EXCLUDED_PARENTS: [&str; 3] = ["/run/credentials/", "/var/lib/docker/", "/var/lib/containers/storage/"];
/// The pseudo file systems that node-exporter also excludes.
const EXCLUDED_TYPES: [&str; 24] = [
    "autofs",
    "binfmt_misc",
    "bpf",
    "cgroup",
    "cgroup2",
    "configfs",
    "debugfs",
    "devpts",
    "devtmpfs",
    "fusectl",
    "hugetlbfs",
    "iso9660",
    "mqueue",
    "nsfs",
    "overlay",
    "proc",
    "procfs",
    "pstore",
    "rpc_pipefs",
    "securityfs",
    "selinuxfs",
    "squashfs",
    "sysfs",
    "tracefs",
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Mount {
    device: String,
    point: String,
    kind: String,
    read_only: bool,
}

#[derive(Default)]
pub(super) struct Mounts {
    /// A query thread is running.
    is_querying: Arc<AtomicBool>,
}

impl Mounts {
    pub(super) fn collect(&self, root: &Root, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
        // Process 1 sees the host's mounts. If it is not accessible, this process's own mounts are used.
        let text = root.read("1/mounts").or_else(|_| root.read("self/mounts"))?;
        let mounts = listed(&text, &root.root)?;
        let stuck = |detail: &str| HostReadError {
            what: "a file system".to_owned(),
            reason: Reason::Stuck,
            detail: format!("{detail}; check for a network mount with an unreachable server"),
        };
        if self.is_querying.swap(true, Ordering::SeqCst) {
            return Err(stuck("the query of an earlier scrape has not returned yet"));
        }
        let is_querying = self.is_querying.clone();
        let paths: Vec<PathBuf> = mounts.iter().map(|it| root.root.join(it.point.trim_start_matches('/'))).collect();
        let (sender, receiver) = mpsc::sync_channel(1);
        let spawned = std::thread::Builder::new().name("host-mounts".into()).spawn(move || {
            let stats: Vec<Option<Statfs>> = paths.iter().map(|path| statfs(path).ok()).collect();
            is_querying.store(false, Ordering::SeqCst);
            // After the timeout the result is discarded.
            let _ = sender.send(stats);
        });
        if let Err(error) = spawned {
            self.is_querying.store(false, Ordering::SeqCst);
            return Err(HostReadError {
                what: "file systems".into(),
                reason: Reason::Failed,
                detail: error.to_string(),
            });
        }
        let stats = receiver.recv_timeout(TIMEOUT).map_err(|_| stuck("the query timed out after 2 s"))?;
        write(out, &mounts, &stats);
        Ok(())
    }
}

/// Returns the mounts that are not excluded, without duplicates. Those below `root` get their names on the host.
fn listed(text: &str, root: &Path) -> Result<Vec<Mount>, HostReadError> {
    let mut seen = BTreeSet::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [device, point, kind, options, ..] = words[..] else {
            return Err(malformed("mounts", "four fields on each line"));
        };
        let mut point = unescaped(point);
        if let Some(on_host) = Path::new(&point).strip_prefix(root).ok().filter(|_| root != Path::new("/")) {
            point = format!("/{}", on_host.display());
        }
        if is_excluded(&point) || EXCLUDED_TYPES.contains(&kind) || seen.len() == MOUNTS_MAX {
            continue;
        }
        let read_only = options.split(',').any(|option| option == "ro");
        seen.insert(Mount { device: device.to_owned(), point, kind: kind.to_owned(), read_only });
    }
    let mut mounts: Vec<Mount> = seen.into_iter().collect();
    mounts.dedup_by(|a, b| (&a.device, &a.point, &a.kind) == (&b.device, &b.point, &b.kind));
    Ok(mounts)
}

fn is_excluded(point: &str) -> bool {
    let below = |stem: &&str| point.strip_prefix(*stem).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let within = |stem: &&str| point.strip_prefix(*stem).is_some_and(|rest| !rest.is_empty());
    EXCLUDED_POINTS.iter().any(below) || EXCLUDED_PARENTS.iter().any(within)
}

/// Decodes the octal escapes of spaces and tabs.
fn unescaped(point: &str) -> String {
    point.replace("\\040", " ").replace("\\011", "\t")
}

fn write(out: &mut SampleWriter<'_>, mounts: &[Mount], stats: &[Option<Statfs>]) {
    type Of = fn(&Statfs) -> f64;
    let families: [(&str, &str, Of); 5] = [
        ("avail_bytes", "Filesystem space available to non-root users in bytes.", |s| {
            s.blocks_available() as f64 * s.block_size() as f64
        }),
        ("files", "Filesystem total file nodes.", |s| s.files() as f64),
        ("files_free", "Filesystem total free file nodes.", |s| s.files_free() as f64),
        ("free_bytes", "Filesystem free space in bytes.", |s| s.blocks_free() as f64 * s.block_size() as f64),
        ("size_bytes", "Filesystem size in bytes.", |s| s.blocks() as f64 * s.block_size() as f64),
    ];
    let rows: Vec<(&Mount, &Option<Statfs>)> = mounts.iter().zip(stats).collect();
    for (family, help, of) in families {
        let name = format!("node_filesystem_{family}");
        out.family(&name, Gauge, help);
        for (mount, stat) in &rows {
            if let Some(stat) = stat {
                out.row(&name, &labels(mount), of(stat));
            }
        }
    }
    let error = "node_filesystem_device_error";
    let read_only = "node_filesystem_readonly";
    out.family(error, Gauge, "Whether an error occurred while getting statistics for the given device.");
    out.family(read_only, Gauge, "Filesystem read-only status.");
    for (mount, stat) in &rows {
        out.row(error, &labels(mount), f64::from(u8::from(stat.is_none())));
        out.row(read_only, &labels(mount), f64::from(u8::from(mount.read_only)));
    }
}

fn labels(mount: &Mount) -> [(&str, &str); 3] {
    [("device", &mount.device), ("fstype", &mount.kind), ("mountpoint", &mount.point)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pseudo_mounts_are_skipped_and_names_are_unescaped() {
        let text = "/dev/vda / ext4 rw,relatime 0 0\n/dev/vdb /srv/my\\040disk xfs ro,relatime 0 0\n\
            proc /proc proc rw 0 0\n\
                    ramfs /run/credentials/a ramfs rw 0 0\ntmpfs /mnt tmpfs rw 0 0\n/dev/vda / ext4 rw,relatime 0 0\n\
                    overlay /var/lib/docker/overlay2/x/merged overlay rw 0 0\n/dev/vdc /var/lib/docker/ ext4 rw 0 0\n";
        let points: Vec<(String, bool)> =
            listed(text, Path::new("/")).unwrap().into_iter().map(|m| (m.point, m.read_only)).collect();
        let expected = [("/", false), ("/srv/my disk", true), ("/var/lib/docker/", false), ("/mnt", false)];
        assert_eq!(points, expected.map(|(point, ro)| (point.to_owned(), ro)));
        assert!(listed("/dev/vda /\n", Path::new("/")).is_err());
        assert_eq!(listed("/dev/vdb /host/srv xfs rw 0 0\n", Path::new("/host")).unwrap()[0].point, "/srv");
    }

    #[test]
    fn no_second_thread_starts_while_one_is_running() {
        let mounts = Mounts::default();
        mounts.is_querying.store(true, Ordering::SeqCst);
        let mut writer = metrics::series::SeriesWriter::new(&[]);
        let unread = mounts
            .collect(&Root::of(&Default::default()), &mut SampleWriter { writer: &mut writer, at_ms: 0 })
            .unwrap_err();
        assert_eq!((unread.reason, writer.samples()), (Reason::Stuck, 0));
    }
}
