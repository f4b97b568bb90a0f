//! Imitates a kubelet and its container runtime: writes numbered lines in the CRI format, and rotates the files.
//!
//! The command line writes whole lines at a fixed rate, and deletes the oldest of [`FILES_KEPT`] files, so a reader
//! that falls behind loses lines. Tests enable the rest through [`Behaviour`]. Each stream of each run of a container
//! is one sender, with an even number for stdout and an odd one for stderr.

pub mod traces;

use crate::Signal;
use crate::payload::{self, ID_LEN, Shape};
use crate::send_log::{Outcome, Writer};
use crate::summary::Summary;
use anyhow::Context;
use fastrand::Rng;
use flate2::write::GzEncoder;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The kubelet's default for `containerLogMaxFiles`.
const FILES_KEPT: usize = 5;
const DELETED_KEPT_OPEN: usize = 16;
const LINES_PER_WRITE: usize = 64;
/// The runtime splits a longer line into partial records.
const RECORD_BYTES: usize = 16 << 10;
/// The number of distinct lines before they repeat.
const TEXTS: usize = 4096;
pub const STREAMS: [&str; 2] = ["stdout", "stderr"];

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The directory to write to, in place of /var/log/pods.
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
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
    #[arg(skip = Behaviour { delete_after: Some(Duration::ZERO), ..Behaviour::default() })]
    pub behaviour: Behaviour,
    /// Writes the records of [`traces`], each of which counts as one line. A write can end anywhere in such a record,
    /// but a container completes its records before it stops.
    #[arg(skip)]
    pub traces: bool,
}

impl Options {
    /// Returns options that write until the [`Kubelet`] is stopped, and delete nothing.
    pub fn new(directory: &Path, pods: u32, rate: u32, rotate_bytes: u64, behaviour: Behaviour) -> Options {
        let directory = directory.to_owned();
        let lines = u64::MAX;
        let line_bytes = 216;
        Options { directory, pods, rate, lines, line_bytes, rotate_bytes, out: None, behaviour, traces: false }
    }
}

/// The parts of a node's behaviour that only tests enable.
#[derive(Clone, Debug, Default)]
pub struct Behaviour {
    /// Splits one line in thirteen into partial records, even if it is short.
    pub split_lines: bool,
    /// Gives lines lengths of up to 100 kB. Other records and rotations can come between their partial records.
    pub long_lines: bool,
    /// Compresses all rotated files except the newest.
    pub compress: bool,
    /// How long an excess file, or the directory of a stopped pod, is kept. With `None` nothing is deleted.
    pub delete_after: Option<Duration>,
    /// The seed of random events: writes to stderr, writes to a file that was just renamed, two rotations in quick
    /// succession, pods with two containers, restarts (even within a line) and replaced pods.
    pub churn: Option<u64>,
}

/// The text of every line, for the writer and for tests that verify a reader.
pub struct Lines {
    texts: Vec<String>,
    long: bool,
}

impl Lines {
    pub fn new(options: &Options) -> Lines {
        let shape = Shape {
            signal: Signal::Logs,
            batch: 1,
            body_bytes: options.line_bytes.into(),
            has_calls: false,
            service: None,
        };
        Lines { texts: (0..TEXTS).map(|i| payload::body(shape, 0, i)).collect(), long: options.behaviour.long_lines }
    }

    /// Replaces the content of `line`. A long line repeats its ID, so that partial records cannot be mixed up
    /// unnoticed.
    pub fn fill(&self, line: &mut Vec<u8>, sender: u32, seq: u64) {
        const LENGTHS: [usize; 9] = [ID_LEN, 40, 80, 80, 80, 300, 5_000, 40_000, 100_000];
        line.clear();
        line.extend_from_slice(self.texts[seq as usize % TEXTS].as_bytes());
        payload::put_id(line, sender, seq);
        if self.long {
            let length = LENGTHS[Rng::with_seed(u64::from(sender) << 32 | seq).usize(..LENGTHS.len())];
            *line = line.repeat(length.div_ceil(line.len()));
            line.truncate(length);
        }
    }
}

/// The totals of a run.
#[derive(Debug, Default)]
pub struct Written {
    /// The number of complete lines by sender.
    pub senders: BTreeMap<u32, u64>,
    pub lines: u64,
    pub bytes: u64,
    pub rotations: u64,
    /// The rotations that came between two parts of a line, or of a record with several lines.
    pub rotations_in_a_record: u64,
}

/// One run of a container, with its files.
struct Container {
    path: PathBuf,
    file: File,
    bytes: u64,
    restarts: u32,
    first_sender: u32,
    /// The unwritten part of each stream's current line.
    pending: [Vec<u8>; 2],
    rotated: VecDeque<(Instant, PathBuf)>,
    rotated_at: Timestamp,
    /// The last files that compression deleted. They stay open, so that the file system cannot give their inodes to the
    /// next live files. Otherwise a name could get its old inode back between a reader's `stat` and `open`, which the
    /// kubelet's ten seconds between two rotations rule out.
    deleted: VecDeque<File>,
}

impl Container {
    fn directory(&self) -> &Path {
        self.path.parent().expect("a log file is in a directory")
    }

    /// Compresses the file that was rotated last, and renames the live file. The container still writes to it.
    fn rename(&mut self, behaviour: &Behaviour) -> io::Result<()> {
        if let Some((_, plain)) = self.rotated.back_mut().filter(|_| behaviour.compress) {
            let [temporary, archive] = ["tmp", "gz"].map(|suffix| plain.with_added_extension(suffix));
            let mut encoder = GzEncoder::new(File::create_new(&temporary)?, flate2::Compression::fast());
            let mut original = File::open(&plain)?;
            io::copy(&mut original, &mut encoder)?;
            self.deleted.truncate(DELETED_KEPT_OPEN - 1);
            self.deleted.push_front(original);
            encoder.finish()?;
            fs::rename(temporary, &archive)?;
            fs::remove_file(std::mem::replace(plain, archive))?;
        }
        // Two rotations within a second must not get the same name.
        self.rotated_at = Timestamp::now().max(self.rotated_at + SignedDuration::from_secs(1));
        let rotated = self.path.with_added_extension(self.rotated_at.strftime("%Y%m%d-%H%M%S").to_string());
        fs::rename(&self.path, &rotated)?;
        self.rotated.push_back((Instant::now(), rotated));
        while self.rotated.len() >= FILES_KEPT
            && let Some(path) = pop_expired(&mut self.rotated, behaviour)
        {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

fn pop_expired(paths: &mut VecDeque<(Instant, PathBuf)>, behaviour: &Behaviour) -> Option<PathBuf> {
    let age = behaviour.delete_after?;
    paths.pop_front_if(|(since, _)| since.elapsed() >= age).map(|(_, path)| path)
}

/// All containers, which one thread drives.
struct Node {
    options: Options,
    lines: Lines,
    rng: Rng,
    containers: Vec<Container>,
    stopped_pods: VecDeque<(Instant, PathBuf)>,
    next_sender: u32,
    next_pod: u32,
    written: Written,
}

impl Node {
    fn new(options: Options) -> anyhow::Result<Node> {
        let mut node = Node {
            lines: Lines::new(&options),
            rng: Rng::with_seed(options.behaviour.churn.unwrap_or(0)),
            options,
            containers: Vec::new(),
            stopped_pods: VecDeque::new(),
            next_sender: 0,
            next_pod: 0,
            written: Written::default(),
        };
        (0..node.options.pods).try_for_each(|_| node.start_pod())?;
        Ok(node)
    }

    /// Decides whether a random event happens.
    fn one_in(&mut self, n: u32) -> bool {
        self.options.behaviour.churn.is_some() && self.rng.u32(..n) == 0
    }

    fn start_pod(&mut self) -> anyhow::Result<()> {
        let number = self.next_pod;
        self.next_pod += 1;
        let pod = self.options.directory.join(format!("load_pod-{number}_00000000-0000-4000-8000-{number:012}"));
        let names = &["app", "sidecar"][..1 + usize::from(self.one_in(2))];
        names.iter().try_for_each(|name| self.start_container(&pod.join(name), 0))
    }

    fn start_container(&mut self, directory: &Path, restarts: u32) -> anyhow::Result<()> {
        let path = directory.join(format!("{restarts}.log"));
        let file = fs::create_dir_all(directory)
            .and_then(|()| File::create_new(&path))
            .with_context(|| format!("cannot create {}; use an empty directory", path.display()))?;
        let first_sender = self.next_sender;
        let (bytes, pending, rotated, rotated_at, deleted) = Default::default();
        let container = Container { path, file, bytes, restarts, first_sender, pending, rotated, rotated_at, deleted };
        self.containers.push(container);
        self.next_sender += STREAMS.len() as u32;
        Ok(())
    }

    /// Restarts a random container, or replaces its pod.
    fn churn(&mut self) -> anyhow::Result<()> {
        self.complete_traces()?;
        let old = self.containers.swap_remove(self.rng.usize(..self.containers.len()));
        if self.one_in(2) {
            return self.start_container(old.directory(), old.restarts + 1);
        }
        let pod = old.directory().parent().expect("a container is in a pod's directory");
        self.containers.retain(|container| !container.path.starts_with(pod));
        self.stopped_pods.push_back((Instant::now(), pod.to_owned()));
        self.start_pod()
    }

    fn complete_traces(&mut self) -> io::Result<()> {
        for index in 0..self.containers.len() {
            for stream in 0..STREAMS.len() {
                while self.options.traces && !self.containers[index].pending[stream].is_empty() {
                    self.append_to(index, stream, 1)?;
                }
            }
        }
        Ok(())
    }

    /// Appends `records` CRI records to a container's file in one write.
    fn append(&mut self, index: usize, records: usize) -> io::Result<()> {
        let stream = usize::from(self.one_in(3));
        self.append_to(index, stream, records)
    }

    fn append_to(&mut self, index: usize, stream: usize, records: usize) -> io::Result<()> {
        let container = &mut self.containers[index];
        let mut buffer = Vec::new();
        let sender = container.first_sender + stream as u32;
        let pending = &mut container.pending[stream];
        let seq = self.written.senders.entry(sender).or_default();
        let prefix = format!("{:.9} {} ", Timestamp::now(), STREAMS[stream]);
        let mut put_record = |pending: &mut Vec<u8>, limit: usize| {
            let line_end = memchr::memchr(b'\n', pending).unwrap_or(pending.len());
            let length = line_end.min(limit);
            let tag = if length < line_end { b"P " } else { b"F " };
            for part in &[prefix.as_bytes(), tag, &pending[..length], b"\n"] {
                buffer.extend_from_slice(part);
            }
            pending.drain(..pending.len().min(length + usize::from(length == line_end)));
        };
        for _ in 0..records {
            if pending.is_empty() && self.options.traces {
                *pending = traces::written(sender, *seq).into_bytes();
            } else if pending.is_empty() {
                self.lines.fill(pending, sender, *seq);
                if self.options.behaviour.split_lines && seq.is_multiple_of(13) && pending.len() > ID_LEN {
                    put_record(pending, ID_LEN);
                }
            }
            let is_split = self.options.traces && self.options.behaviour.split_lines && self.rng.u8(..13) == 0;
            put_record(pending, if is_split { self.rng.usize(1..80) } else { RECORD_BYTES });
            *seq += u64::from(pending.is_empty());
            self.written.lines += u64::from(pending.is_empty());
        }
        container.bytes += buffer.len() as u64;
        self.written.bytes += buffer.len() as u64;
        container.file.write_all(&buffer)
    }

    fn append_and_rotate(&mut self, index: usize, records: usize) -> io::Result<()> {
        self.append(index, records)?;
        if self.containers[index].bytes < self.options.rotate_bytes {
            return Ok(());
        }
        self.rotate(index)?;
        if self.one_in(3) {
            self.append(index, 1)?;
            self.rotate(index)?;
        }
        Ok(())
    }

    fn rotate(&mut self, index: usize) -> io::Result<()> {
        self.containers[index].rename(&self.options.behaviour)?;
        if self.one_in(5) {
            self.append(index, 1)?;
        }
        let container = &mut self.containers[index];
        container.file = File::create_new(&container.path)?;
        container.bytes = 0;
        self.written.rotations += 1;
        self.written.rotations_in_a_record += u64::from(container.pending.iter().any(|rest| !rest.is_empty()));
        Ok(())
    }

    /// Writes until all lines are written or the sender of `stop` is dropped.
    fn run(mut self, stop: &Receiver<()>) -> anyhow::Result<Written> {
        let started = Instant::now();
        let rate = f64::from(self.options.rate);
        let lines_per_event = (rate * 0.7).ceil() as u64;
        let mut turn = 0;
        let mut next_event = lines_per_event;
        while self.written.lines < self.options.lines {
            let due = Duration::from_secs_f64(self.written.lines as f64 / rate);
            if stop.recv_timeout(due.saturating_sub(started.elapsed())) != Err(RecvTimeoutError::Timeout) {
                break;
            }
            let (index, writes, records) = match self.options.behaviour.churn {
                Some(_) => (self.rng.usize(..self.containers.len()), [1, 1, 3, 20][self.rng.usize(..4)], 1),
                None => (turn % self.containers.len(), 1, LINES_PER_WRITE),
            };
            turn += 1;
            (0..writes)
                .try_for_each(|_| self.append_and_rotate(index, records))
                .with_context(|| format!("cannot write {}", self.containers[index].path.display()))?;
            if self.options.behaviour.churn.is_some() && self.written.lines >= next_event {
                next_event += lines_per_event;
                self.churn()?;
            }
            if let Some(pod) = pop_expired(&mut self.stopped_pods, &self.options.behaviour) {
                fs::remove_dir_all(pod)?;
            }
        }
        self.complete_traces()?;
        Ok(self.written)
    }
}

/// Writes the lines. In the summary and the ledger, a written line counts as acknowledged.
pub fn write(options: &Options) -> anyhow::Result<Summary> {
    let node = Node::new(options.clone())?;
    let mut ledger = Writer::create(options.out.as_deref()).context("cannot create the ledger named by --out")?;
    let started = Instant::now();
    let (_running, stop) = mpsc::channel();
    let Written { senders, lines, .. } = node.run(&stop)?;
    for (sender, count) in senders {
        ledger.account(sender, 0, count, &Outcome::Acked);
    }
    ledger.finish().context("the ledger is incomplete")?;
    let elapsed_s = started.elapsed().as_secs_f64();
    Ok(Summary { elapsed_s, acked: lines, acked_rate: lines as f64 / elapsed_s, ..Summary::default() })
}

/// Writes on a thread of a test, until it is stopped or dropped. Its methods panic on an I/O error.
pub struct Kubelet {
    running: Sender<()>,
    thread: JoinHandle<Written>,
}

impl Kubelet {
    pub fn start(options: Options) -> Kubelet {
        let node = Node::new(options).expect("create the log files");
        let (running, stop) = mpsc::channel();
        Kubelet { running, thread: std::thread::spawn(move || node.run(&stop).expect("write the log files")) }
    }

    pub fn stop(self) -> Written {
        drop(self.running);
        self.thread.join().expect("the thread should not panic")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted_entries(directory: &Path) -> Vec<PathBuf> {
        let mut paths: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    #[test]
    fn the_kept_files_hold_the_newest_lines_in_the_order_of_their_names() {
        let scratch = tempfile::tempdir().unwrap();
        let behaviour = Behaviour { delete_after: Some(Duration::ZERO), ..Behaviour::default() };
        let options = Options { lines: 1280, ..Options::new(scratch.path(), 2, u32::MAX, 1, behaviour) };
        assert_eq!(write(&options).unwrap().acked, 1280);
        let files = sorted_entries(&scratch.path().join("load_pod-1_00000000-0000-4000-8000-000000000001/app"));
        let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        let lines = text.lines().map(|line| line.split_once("Z stdout F ").unwrap().1);
        let found = lines.map(|line| (line.len(), payload::find_id(line.as_bytes())));
        assert!(found.eq((384..640).map(|seq| (216, Some((2, seq))))));
        assert!(write(&options).is_err(), "existing files must not be overwritten");
    }

    #[test]
    fn the_cri_records_of_each_stream_add_up_to_its_traces() {
        let scratch = tempfile::tempdir().unwrap();
        let behaviour = Behaviour { split_lines: true, churn: Some(1), ..Behaviour::default() };
        let options = Options::new(scratch.path(), 1, u32::MAX, 20_000, behaviour);
        let node = Node::new(Options { lines: 200, traces: true, ..options }).unwrap();
        let live = node.containers[0].path.clone();
        let (_running, stop) = mpsc::channel();
        let written = node.run(&stop).unwrap();
        assert!(written.rotations_in_a_record > 0, "{written:?}");
        let mut files = sorted_entries(live.parent().unwrap());
        // The live file has the first name and the last records.
        files.rotate_left(1);
        let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert!(text.contains(" stderr P "));
        for (sender, stream) in (0..).zip(STREAMS) {
            let records = text.split_inclusive('\n').filter_map(|record| record.split_once(&format!("Z {stream} ")));
            let found = records.map(|(_, rest)| &rest[2..rest.len() - usize::from(rest.starts_with('P'))]);
            let expected = (0..written.senders[&sender]).map(|seq| traces::written(sender, seq) + "\n");
            assert_eq!(found.collect::<String>(), expected.collect::<String>());
        }
    }
}
