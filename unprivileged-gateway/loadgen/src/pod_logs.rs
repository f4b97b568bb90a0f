//! Writes numbered lines in the CRI format at a fixed rate, one file per pod.
//!
//! Files are rotated by renaming, and the oldest of [`FILES_KEPT`] is deleted, so a reader that falls behind loses
//! lines. Unlike the kubelet it compresses nothing.

use crate::Signal;
use crate::payload::{self, ID_LEN, Shape};
use crate::run::Summary;
use crate::send_log::{Outcome, Writer};
use anyhow::Context;
use jiff::{SignedDuration, Timestamp};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The kubelet's default for `containerLogMaxFiles`.
const FILES_KEPT: usize = 5;
const LINES_PER_WRITE: u64 = 64;
/// The number of distinct lines before they repeat.
const TEXTS: usize = 4096;

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The directory to write to, in place of /var/log/pods.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub pods: u32,
    /// The number of lines per second over all pods.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// The total number of lines, rounded up to a multiple of 64.
    #[arg(long)]
    pub lines: u64,
    /// The length of a line in bytes, without the runtime's prefix.
    #[arg(long, default_value_t = 216, value_parser = clap::value_parser!(u16).range(ID_LEN as i64..=16_384))]
    pub line_bytes: u16,
    /// A file is rotated at this size.
    #[arg(long, default_value_t = 10 << 20)]
    pub rotate_bytes: u64,
    /// Write the ledger for `loadgen verify` to this file.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

struct PodLog {
    path: PathBuf,
    file: File,
    bytes: u64,
    lines: u64,
    rotated: VecDeque<PathBuf>,
    rotated_at: Timestamp,
}

impl PodLog {
    fn create(options: &Options, number: u32) -> anyhow::Result<PodLog> {
        let directory = options.folder.join(format!("load_pod-{number}_00000000-0000-4000-8000-{number:012}/app"));
        let path = directory.join("0.log");
        let file = fs::create_dir_all(&directory)
            .and_then(|()| File::create_new(&path))
            .with_context(|| format!("cannot create {}; use an empty directory", path.display()))?;
        Ok(PodLog { path, file, bytes: 0, lines: 0, rotated: VecDeque::new(), rotated_at: Timestamp::UNIX_EPOCH })
    }

    fn append(&mut self, lines: &[u8], rotate_bytes: u64) -> io::Result<()> {
        self.file.write_all(lines)?;
        self.bytes += lines.len() as u64;
        if self.bytes < rotate_bytes {
            return Ok(());
        }
        // Two rotations within a second must not get the same name.
        self.rotated_at = Timestamp::now().max(self.rotated_at + SignedDuration::from_secs(1));
        let rotated = self.path.with_extension(format!("log.{}", self.rotated_at.strftime("%Y%m%d-%H%M%S")));
        fs::rename(&self.path, &rotated)?;
        (self.file, self.bytes) = (File::create_new(&self.path)?, 0);
        self.rotated.push_back(rotated);
        let excess = self.rotated.len().saturating_sub(FILES_KEPT - 1);
        self.rotated.drain(..excess).try_for_each(fs::remove_file)
    }
}

/// Writes the lines. In the summary and the ledger, a written line counts as acknowledged.
pub fn write(options: &Options) -> anyhow::Result<Summary> {
    let shape = Shape { signal: Signal::Logs, batch: 1, body_bytes: options.line_bytes.into() };
    let texts: Vec<String> = (0..TEXTS).map(|i| payload::body(shape, 0, i) + "\n").collect();
    let mut pods: Vec<PodLog> =
        (0..options.pods).map(|number| PodLog::create(options, number)).collect::<Result<_, _>>()?;
    let mut ledger = Writer::create(options.out.as_deref()).context("cannot create the ledger named by --out")?;
    let (started, mut written, mut buffer) = (Instant::now(), 0, Vec::new());
    while written < options.lines {
        let due = Duration::from_secs_f64(written as f64 / f64::from(options.rate));
        std::thread::sleep(due.saturating_sub(started.elapsed()));
        let sender = (written / LINES_PER_WRITE % u64::from(options.pods)) as u32;
        let (pod, prefix) = (&mut pods[sender as usize], format!("{:.9} stdout F ", Timestamp::now()));
        buffer.clear();
        for seq in pod.lines..pod.lines + LINES_PER_WRITE {
            buffer.extend_from_slice(prefix.as_bytes());
            let start = buffer.len();
            buffer.extend_from_slice(texts[seq as usize % TEXTS].as_bytes());
            payload::put_id(&mut buffer[start..], sender, seq);
        }
        pod.append(&buffer, options.rotate_bytes).with_context(|| format!("cannot write {}", pod.path.display()))?;
        ledger.account(sender, pod.lines, LINES_PER_WRITE, &Outcome::Acked);
        pod.lines += LINES_PER_WRITE;
        written += LINES_PER_WRITE;
    }
    ledger.finish().context("the ledger is incomplete")?;
    let elapsed_s = started.elapsed().as_secs_f64();
    Ok(Summary { elapsed_s, acked: written, acked_rate: written as f64 / elapsed_s, ..Summary::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_files_hold_the_newest_lines_in_the_order_of_their_names() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().to_owned();
        let options =
            Options { folder, pods: 2, rate: u32::MAX, lines: 1280, line_bytes: 216, rotate_bytes: 1, out: None };
        assert_eq!(write(&options).unwrap().acked, 1280);
        let pod = options.folder.join("load_pod-1_00000000-0000-4000-8000-000000000001/app");
        let mut files: Vec<PathBuf> = fs::read_dir(pod).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        let lines = text.lines().map(|line| line.split_once("Z stdout F ").unwrap().1);
        assert!(
            lines
                .map(|line| (line.len(), payload::find_id(line.as_bytes())))
                .eq((384..640).map(|seq| (216, Some((1, seq)))))
        );
        assert!(write(&options).is_err(), "existing files must not be overwritten");
    }
}
