//! Simulates a kubelet and its container runtime by writing numbered CRI lines to
//! `<root>/<ns>_<pod>_<uid>/<name>/N.log`.
//!
//! One thread drives all containers. Each writes a few lines at a time, some split into partial records. Periodically
//! it renames `N.log` to `N.log.<stamp>` (sometimes twice in quick succession) or restarts as `N+1.log`. No file is
//! deleted, so a missing line is the reader's fault. [`crate::rotation`] covers compression.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The interval between two rounds of writing.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The number of lines between two rotations of a container's log.
const ROTATE_EVERY: u64 = 700;
/// The number of lines between two restarts of a container.
const RESTART_EVERY: u64 = 2_600;

/// The state of one simulated container.
struct Container {
    dir: PathBuf,
    sender: u32,
    seq: u64,
    restarts: u32,
    rotations: u64,
    file: File,
}

impl Container {
    fn new(root: &Path, sender: u32) -> Container {
        let dir = root.join(format!("shop_cart-{sender}_6f2c7d1e-0000-4000-8000-{sender:012x}/web"));
        fs::create_dir_all(&dir).expect("create the directory");
        let file = File::create(dir.join("0.log")).expect("create the file");
        Container { dir, sender, seq: 0, restarts: 0, rotations: 0, file }
    }

    fn write(&mut self, lines: u64) {
        let mut text = String::new();
        for _ in 0..lines {
            let (stream, id) = (["stdout", "stderr"][usize::from(self.seq.is_multiple_of(7))], self.seq);
            let mark = format!("bh:{:08x}:{id:012x} item {id} was put into the cart", self.sender);
            if id.is_multiple_of(13) {
                let (head, tail) = mark.split_at(30);
                let _ = writeln!(text, "{} {stream} P {head}", stamp());
                let _ = writeln!(text, "{} {stream} F {tail}", stamp());
            } else {
                let _ = writeln!(text, "{} {stream} F {mark}", stamp());
            }
            self.seq += 1;
        }
        self.file.write_all(text.as_bytes()).expect("write the data");
        if self.seq % RESTART_EVERY < lines {
            self.restarts += 1;
            self.file = File::create(self.current()).expect("create the file");
        } else if self.seq % ROTATE_EVERY < lines {
            // Every third time, rotate twice, faster than any reader polls.
            for _ in 0..if self.rotations.is_multiple_of(3) { 2 } else { 1 } {
                self.rotate();
            }
        }
    }

    fn current(&self) -> PathBuf {
        self.dir.join(format!("{}.log", self.restarts))
    }

    fn rotate(&mut self) {
        self.rotations += 1;
        let old = self.dir.join(format!("{}.log.20261125-{:06}", self.restarts, self.rotations));
        fs::rename(self.current(), old).expect("rename the file");
        self.file = File::create(self.current()).expect("create the file");
        let id = self.seq;
        let line = format!("{} stdout F bh:{:08x}:{id:012x} first of the next file\n", stamp(), self.sender);
        self.file.write_all(line.as_bytes()).expect("write the data");
        self.seq += 1;
    }
}

/// Returns the current UTC time in RFC 3339 with nanoseconds.
pub(crate) fn stamp() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (days, rest) = (now.as_secs() / 86_400, now.as_secs() % 86_400);
    // Convert days since 1970-01-01 to a civil date, using eras of 400 years that begin on 1 March.
    let z = days + 719_468;
    let (era, day) = (z / 146_097, z % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let of_year = day - (365 * year + year / 4 - year / 100);
    let shifted = (5 * of_year + 2) / 153;
    let (d, m) = (of_year - (153 * shifted + 2) / 5 + 1, if shifted < 10 { shifted + 3 } else { shifted - 9 });
    let y = year + era * 400 + u64::from(m <= 2);
    let (h, min, s) = (rest / 3_600, rest / 60 % 60, rest % 60);
    format!("{y:04}-{m:02}-{d:02}T{h:02}:{min:02}:{s:02}.{:09}Z", now.subsec_nanos())
}

/// Containers that write until they are stopped.
pub struct Pods {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Vec<(u32, u64)>>>,
}

impl Pods {
    /// Starts one container per sender. Together they write about `rate` lines per second.
    pub fn start(root: &Path, senders: std::ops::Range<u32>, rate: u64) -> Pods {
        let stop = Arc::new(AtomicBool::new(false));
        let mut containers: Vec<Container> = senders.map(|s| Container::new(root, s)).collect();
        let lines_per_round = (rate * WRITE_INTERVAL.as_millis() as u64 / 1_000 / containers.len() as u64).max(1);
        let thread = std::thread::spawn({
            let stop = stop.clone();
            move || {
                while !stop.load(Relaxed) {
                    containers.iter_mut().for_each(|c| c.write(lines_per_round));
                    std::thread::sleep(WRITE_INTERVAL);
                }
                containers.iter().map(|c| (c.sender, c.seq)).collect()
            }
        });
        Pods { stop, thread: Some(thread) }
    }

    /// Stops writing, and returns the sender and line count of each container.
    pub fn stop(mut self) -> Vec<(u32, u64)> {
        self.stop.store(true, Relaxed);
        self.thread.take().expect("the thread should be joined only once").join().expect("the thread should not panic")
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
