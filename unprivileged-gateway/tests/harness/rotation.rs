//! A container that logs at a high rate while its file is rotated and compressed in the kubelet's order, with `gzip`.
//!
//! Every line is numbered and has [`LINE_BYTES`], so that a receiver can detect a broken one. Archives are not removed.

use crate::pods::stamp;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub const LINE_BYTES: usize = 400;
const FILE_BYTES: u64 = 10_000_000;
const LINES_PER_WRITE: u64 = 250;

/// The totals that a container has written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    pub lines: u64,
    pub bytes: u64,
    pub rotations: u64,
}

/// A container that writes until it is stopped or dropped.
pub struct BusyContainer {
    stop: Sender<()>,
    thread: JoinHandle<Written>,
}

impl BusyContainer {
    pub fn start(root: &Path, sender: u32, bytes_per_second: u64) -> BusyContainer {
        let dir = root.join(format!("shop_busy-{sender}_6f2c7d1e-0000-4000-8000-{sender:012x}/web"));
        fs::create_dir_all(&dir).expect("create the directory");
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let (begun, mut written) = (Instant::now(), Written::default());
            let mut file = File::create(dir.join("0.log")).expect("create the file");
            let due =
                |bytes: u64| Duration::from_millis(bytes * 1_000 / bytes_per_second).saturating_sub(begun.elapsed());
            while stopped.recv_timeout(due(written.bytes)) == Err(RecvTimeoutError::Timeout) {
                let time = stamp();
                let text: String =
                    (written.lines..written.lines + LINES_PER_WRITE).map(|n| records(&time, sender, n)).collect();
                file.write_all(text.as_bytes()).expect("write the data");
                written.lines += LINES_PER_WRITE;
                written.bytes += text.len() as u64;
                if written.bytes / FILE_BYTES > written.rotations {
                    file = rotate(&dir, written.rotations);
                    written.rotations += 1;
                }
            }
            written
        });
        BusyContainer { stop, thread }
    }

    pub fn stop(self) -> Written {
        drop(self.stop);
        self.thread.join().expect("the thread should not panic")
    }
}

/// Returns the CRI records of one line. Every thirteenth line is split into two records.
fn records(time: &str, sender: u32, number: u64) -> String {
    let mut line = format!("bh:{sender:08x}:{number:012x} ");
    line.push_str(&"x".repeat(LINE_BYTES - line.len()));
    match number.is_multiple_of(13).then(|| line.split_at(100)) {
        Some((head, tail)) => format!("{time} stdout P {head}\n{time} stdout F {tail}\n"),
        None => format!("{time} stdout F {line}\n"),
    }
}

/// Compresses the file that was rotated last, then renames the live one. Returns the new live file.
fn rotate(dir: &Path, number: u64) -> File {
    let name = |number: u64, suffix: &str| dir.join(format!("0.log.20261125-{number:06}{suffix}"));
    if let Some(last) = number.checked_sub(1) {
        let archive = File::create(name(last, ".tmp")).expect("create the file");
        assert!(
            Command::new("gzip")
                .arg("-1c")
                .arg(name(last, ""))
                .stdout(archive)
                .status()
                .expect("run the command")
                .success()
        );
        fs::rename(name(last, ".tmp"), name(last, ".gz")).expect("rename the file");
        fs::remove_file(name(last, "")).expect("remove the file");
    }
    fs::rename(dir.join("0.log"), name(number, "")).expect("rename the file");
    File::create(dir.join("0.log")).expect("create the file")
}
