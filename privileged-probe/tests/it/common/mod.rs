//! An in-process fake gateway. It stores the received bytes by file, trims duplicates, and acknowledges them
//! immediately or on request.

pub(crate) mod share;

use ipc::{Closed, Opened, Root, Status};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::eventfd::{EfdFlags, EventFd};
use probe::gzip::{Request, serve};
use probe::parser_sandbox::Sandbox;
use probe::pod_log::{LogSink, LogTailer, Options};
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// One generation of one file.
pub(crate) type FileGeneration = ([u8; 16], u32);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    Opened(Opened),
    Bytes { key: FileGeneration, offset: u64, bytes: Vec<u8> },
    Closed { key: FileGeneration, end: u64, reason: String },
}

#[derive(Default)]
pub(crate) struct Received {
    /// What the probe has last said about further text, by the number of the file.
    pub(crate) has_more: std::collections::BTreeMap<u32, bool>,
    /// The received messages in order, with duplicate bytes trimmed.
    pub(crate) events: Vec<Event>,
    pub(crate) open: BTreeMap<u32, Opened>,
    /// All bytes of each stream. They must arrive without a gap, except one that was announced and reads as NULs.
    pub(crate) streams: BTreeMap<FileGeneration, Vec<u8>>,
    pub(crate) trimmed: u64,
    pub(crate) status: Status,
    pub(crate) has_status: bool,
    /// The number of reports of the files. `status` keeps the last one.
    pub(crate) reports: u64,
    /// A file to copy, and the path of the copy.
    copy_at_first_bytes: Option<(PathBuf, PathBuf)>,
    durable: Vec<(u32, u64)>,
    /// The file number and the offsets of each chunk that is not acknowledged.
    waiting: Vec<(u32, Range<u64>)>,
    numbers: BTreeMap<u32, FileGeneration>,
}

/// The fake gateway. Clones share the same state.
#[derive(Clone)]
pub(crate) struct FakeGateway(Arc<Inner>);

struct Inner {
    held: Mutex<Received>,
    changed: Condvar,
    durable: EventFd,
    stop: EventFd,
    stopping: AtomicBool,
    /// Whether bytes are acknowledged immediately.
    prompt: AtomicBool,
    wants_pods: AtomicBool,
}

impl FakeGateway {
    pub(crate) fn new() -> FakeGateway {
        let event = || EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC).expect("create an eventfd");
        FakeGateway(Arc::new(Inner {
            held: Mutex::default(),
            changed: Condvar::new(),
            durable: event(),
            stop: event(),
            stopping: AtomicBool::new(false),
            prompt: AtomicBool::new(true),
            wants_pods: AtomicBool::new(false),
        }))
    }

    /// Returns the gateway as a restarted probe sees it: the stored data is kept, and file numbers start over.
    pub(crate) fn reconnect(&self) -> FakeGateway {
        let next = FakeGateway::new();
        {
            let mut new = next.0.held.lock().unwrap();
            let old = self.0.held.lock().unwrap();
            new.events = old.events.clone();
            new.streams = old.streams.clone();
            new.trimmed = old.trimmed;
        }
        next
    }

    /// Acknowledges only when [`FakeGateway::ack`] is called.
    pub(crate) fn manual_ack(self) -> FakeGateway {
        self.0.prompt.store(false, Ordering::SeqCst);
        self
    }

    pub(crate) fn set_wants_pods(&self, wants_pods: bool) {
        self.0.wants_pods.store(wants_pods, Ordering::SeqCst);
        let _ = self.0.durable.write(1);
    }

    /// Acknowledges everything received so far.
    pub(crate) fn ack(&self) {
        self.ack_below(|_| ipc::KEEP_NOTHING);
    }

    /// Acknowledges everything received so far, but keeps each file from the offset that `keep` returns for its number.
    pub(crate) fn ack_below(&self, keep: impl Fn(u32) -> u64) {
        let mut held = self.0.held.lock().unwrap();
        let waiting = std::mem::take(&mut held.waiting);
        held.durable.extend(waiting.into_iter().map(|(file, chunk)| (file, chunk.end.min(keep(file)))));
        drop(held);
        let _ = self.0.durable.write(1);
    }

    /// Copies a file at the moment when the first bytes arrive, as a kill would leave it. Returns the path of the copy.
    pub(crate) fn copy_at_first_bytes(&self, path: &Path) -> PathBuf {
        let copy = path.with_extension("copy");
        self.0.held.lock().unwrap().copy_at_first_bytes = Some((path.to_owned(), copy.clone()));
        copy
    }

    pub(crate) fn with<T>(&self, inspect: impl FnOnce(&Received) -> T) -> T {
        inspect(&self.0.held.lock().unwrap())
    }

    /// Waits until `holds` returns true. On timeout, panics with the last events.
    pub(crate) fn until(&self, what: &str, mut holds: impl FnMut(&Received) -> bool) {
        let end = Instant::now() + TIMEOUT;
        let mut held = self.0.held.lock().unwrap();
        while !holds(&held) {
            let left = end.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero(),
                "timed out after {TIMEOUT:?} waiting for {what}; last events: {:?}; status {:?}",
                held.events.iter().rev().take(4).collect::<Vec<_>>(),
                held.status
            );
            held = self.0.changed.wait_timeout(held, left).unwrap().0;
        }
    }

    /// Returns the text of all streams of a path in order of arrival.
    pub(crate) fn text(&self, path: &str) -> String {
        self.with(|held| {
            let of = |key: &FileGeneration| held.path_of(key) == path.as_bytes();
            let bytes = held.events.iter().filter_map(|e| match e {
                Event::Bytes { key, bytes, .. } if of(key) => Some(&bytes[..]),
                _ => None,
            });
            String::from_utf8_lossy(&bytes.collect::<Vec<_>>().concat()).into_owned()
        })
    }

    pub(crate) fn until_text(&self, path: &str, text: &str) {
        testkit::eventually(&format!("{path} has {text:?}"), TIMEOUT, || match self.text(path) {
            found if found == text => Ok(()),
            found => Err(found),
        });
    }

    pub(crate) fn until_all(&self, text: &str) {
        self.until(&format!("{text:.200}"), |held| held.all().len() >= text.len());
        let all = self.with(Received::all);
        assert!(all == text, "{} bytes instead of {}: {all:.500}", all.len(), text.len());
    }

    pub(crate) fn refused(&self, reason: &str) -> u64 {
        let of = |counts: &[ipc::Count]| counts.iter().find(|c| c.name == reason).map_or(0, |c| c.value);
        self.with(|held| of(&held.status.files_refused))
    }

    pub(crate) fn until_dropped(&self, reason: &str, bytes: u64) {
        self.until(reason, |held| held.status.log_dropped.iter().any(|c| c.name == reason && c.value == bytes));
    }

    pub(crate) fn until_refused(&self, reason: &str, count: u64) {
        self.until(reason, |held| held.status.files_refused.iter().any(|c| c.name == reason && c.value == count));
    }

    pub(crate) fn stop(&self) {
        self.0.stopping.store(true, Ordering::SeqCst);
        let _ = self.0.stop.write(1);
    }
}

impl Received {
    /// Returns the new bytes of all streams in order of arrival.
    pub(crate) fn all(&self) -> String {
        let bytes = self.events.iter().filter_map(|e| match e {
            Event::Bytes { bytes, .. } => Some(String::from_utf8_lossy(bytes)),
            _ => None,
        });
        bytes.collect()
    }

    /// Returns the first path under which a stream was announced.
    pub(crate) fn path_of(&self, key: &FileGeneration) -> Vec<u8> {
        let opened = self.events.iter().find_map(|e| match e {
            Event::Opened(o) if (o.id, o.generation) == *key => Some(o.path.clone()),
            _ => None,
        });
        opened.unwrap_or_default()
    }

    pub(crate) fn opened(&self) -> impl Iterator<Item = &Opened> {
        self.events.iter().filter_map(|e| match e {
            Event::Opened(o) => Some(o),
            _ => None,
        })
    }

    pub(crate) fn closed(&self) -> Vec<(String, String)> {
        let of = |e: &Event| match e {
            Event::Closed { key, reason, .. } => {
                Some((String::from_utf8_lossy(&self.path_of(key)).into_owned(), reason.clone()))
            }
            _ => None,
        };
        self.events.iter().filter_map(of).collect()
    }
}

impl LogSink for FakeGateway {
    fn opened(&self, opened: Opened) {
        let mut held = self.0.held.lock().unwrap();
        let key = (opened.id, opened.generation);
        assert!(held.numbers.insert(opened.file, key).is_none(), "number {} is used twice", opened.file);
        let stream = held.streams.entry(key).or_default();
        let have = stream.len() as u64;
        if opened.position > have {
            assert_eq!(opened.text.flushed_at, Some(opened.position), "{have} bytes are stored: {opened:?}");
            // Zeroed memory takes no space until it is written, so a hole of any size is cheap.
            let mut longer = vec![0; opened.position as usize + (1 << 20)];
            longer[..stream.len()].copy_from_slice(stream);
            longer.truncate(opened.position as usize);
            *stream = longer;
        }
        held.open.insert(opened.file, opened.clone());
        held.events.push(Event::Opened(opened));
        self.0.changed.notify_all();
    }

    fn closed(&self, closed: Closed) {
        let mut held = self.0.held.lock().unwrap();
        assert!(held.open.remove(&closed.file).is_some(), "{closed:?} was not open");
        let key = held.numbers[&closed.file];
        held.events.push(Event::Closed { key, end: closed.end, reason: closed.reason });
        self.0.changed.notify_all();
    }

    fn has_log_space(&self, len: usize) -> bool {
        let waiting: u64 = self.with(|held| held.waiting.iter().map(|(_, chunk)| chunk.end - chunk.start).sum());
        waiting as usize + len <= probe::outbox::LOG_BYTES_MAX
    }

    fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>, has_more: bool) -> bool {
        if self.0.stopping.load(Ordering::SeqCst) {
            return false;
        }
        let mut held = self.0.held.lock().unwrap();
        held.has_more.insert(file, has_more);
        if bytes.is_empty() {
            self.0.changed.notify_all();
            return true;
        }
        if let Some((from, to)) = held.copy_at_first_bytes.take() {
            // The test notices a missing file when it uses the copy.
            let _ = std::fs::copy(from, to);
        }
        assert!(held.open.contains_key(&file), "received bytes of a file that is not open");
        assert!(bytes.len() <= 1 << 20, "{} bytes", bytes.len());
        let key = held.numbers[&file];
        let end = offset + bytes.len() as u64;
        let stream = held.streams.get_mut(&key).expect("the file should be announced on this connection");
        let have = stream.len() as u64;
        assert!(offset <= have, "gap in the stream: {have} bytes are stored, but the next offset is {offset}");
        let known = usize::try_from((have - offset).min(bytes.len() as u64)).unwrap();
        assert!(stream[offset as usize..][..known] == bytes[..known], "resent bytes differ from the stored ones");
        stream.extend_from_slice(&bytes[known..]);
        held.trimmed += known as u64;
        if known < bytes.len() {
            held.events.push(Event::Bytes { key, offset: have, bytes: bytes[known..].to_vec() });
        }
        held.waiting.push((file, offset..end));
        drop(held);
        self.0.changed.notify_all();
        if self.0.prompt.load(Ordering::SeqCst) {
            self.ack();
        }
        true
    }

    fn take_durable(&self) -> Vec<(u32, u64)> {
        let _ = self.0.durable.read();
        std::mem::take(&mut self.0.held.lock().unwrap().durable)
    }

    fn durable_fd(&self) -> BorrowedFd<'_> {
        self.0.durable.as_fd()
    }

    fn wants_pods(&self) -> bool {
        self.0.wants_pods.load(Ordering::SeqCst)
    }

    fn stopping(&self) -> bool {
        self.0.stopping.load(Ordering::SeqCst)
    }

    fn stop_fd(&self) -> BorrowedFd<'_> {
        self.0.stop.as_fd()
    }

    fn status(&self, change: &mut dyn FnMut(&mut Status)) {
        let mut held = self.0.held.lock().unwrap();
        let earlier = held.status.files.take();
        change(&mut held.status);
        held.reports += u64::from(held.status.files.is_some());
        held.status.files = held.status.files.take().or(earlier);
        held.has_status = true;
        self.0.changed.notify_all();
    }
}

/// Parses on threads. The end-to-end tests cover the sandboxed processes.
struct Threads;

impl Sandbox for Threads {
    fn describe_container(&self, file: &File, id: &str) -> std::io::Result<File> {
        let (reply, mut out) = std::io::pipe()?;
        probe::container_details::serve(file, id, &mut out)?;
        Ok(OwnedFd::from(reply).into())
    }

    fn gunzip(&self, file: &File, request: &Request) -> std::io::Result<File> {
        let file = file.try_clone()?;
        let request = request.clone();
        let (reply, mut out) = std::io::pipe()?;
        fcntl(&reply, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        std::thread::spawn(move || serve(&file, &request, &mut out));
        Ok(OwnedFd::from(reply).into())
    }
}

/// The probe's log reader on a thread.
pub(crate) struct Reader {
    pub(crate) gateway: FakeGateway,
    thread: Option<JoinHandle<()>>,
}

impl Reader {
    pub(crate) fn start(gateway: &FakeGateway, options: &Options) -> Reader {
        let logs = LogTailer::open(options, Arc::new(Threads)).expect("open the roots");
        let sink = gateway.clone();
        let thread = std::thread::spawn(move || logs.run(&sink));
        Reader { gateway: gateway.clone(), thread: Some(thread) }
    }

    /// Stops the reader as a shutdown does, and propagates its panic.
    pub(crate) fn stop(mut self) {
        self.gateway.stop();
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the reader thread should not panic");
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.gateway.stop();
    }
}

pub(crate) const POD: &str = "shop_cart_0d1c2b3a-0000-4000-8000-00000000abcd";

/// A temporary directory with a pod root, a directory of plain files and a state directory.
pub(crate) struct Node {
    dir: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new() -> Node {
        let node = Node { dir: tempfile::tempdir().expect("create a temporary directory") };
        for name in ["pods", "plain", "state"] {
            std::fs::create_dir(node.path(name)).expect("create the directory");
        }
        std::fs::create_dir_all(node.container()).expect("create the directory");
        node
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn container(&self) -> PathBuf {
        self.path("pods").join(POD).join("web")
    }

    /// Returns the path of a container's file as the probe reports it.
    pub(crate) fn shown(&self, file: &str) -> String {
        format!("{POD}/web/{file}")
    }

    pub(crate) fn options(&self) -> Options {
        self.options_for("plain/*.log")
    }

    pub(crate) fn options_for(&self, pattern: &str) -> Options {
        Options {
            roots: vec![self.path("pods")],
            files: vec![("sys".into(), self.path(pattern).display().to_string())],
            state: self.path("state"),
            ..Options::default()
        }
    }
}

/// Appends text to a file, and creates the file if it is missing.
pub(crate) fn append(path: &Path, text: &str) {
    use std::io::Write;
    let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path).expect("open the file");
    file.write_all(text.as_bytes()).expect("write the data");
}

pub(crate) fn root_name(root: &Root) -> &str {
    match root {
        Root::Pods => "pods",
        Root::Files { name } => name,
    }
}
