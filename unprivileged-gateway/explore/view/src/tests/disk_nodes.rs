//! Nodes with simulated WALs, and a client that pages through a search of them.

use super::*;
use crate::disk::{Order, Paging, Part, Pass, Records, Request, Searcher, Storage};
use model::envelope::{self, FrameKind};
use model::signal::Signal;
use serde_json::value::RawValue;
use wal::simulated_disk::SimulatedDisk;
use wal::{Codec, Epoch, Log, LogOptions, NewFrame, NodeId, Space};

const SIGNALS: [Signal; 3] = [Signal::Logs, Signal::Traces, Signal::Profiles];
/// The segments are small, but large enough to get filters.
const SEGMENT_BYTES: u64 = 100 << 10;

#[derive(Clone)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    pub(crate) intake_meta: IntakeMetadata,
    pub(crate) raw: Vec<u8>,
    pub(crate) items: usize,
}

pub(crate) struct Node {
    pub(crate) storage: Storage,
    pub(crate) searcher: Searcher,
    /// The disks of logs, traces and profiles.
    pub(crate) disks: [Arc<SimulatedDisk>; 3],
    _directory: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new(retain_ns: u64) -> Node {
        Node::with_memory(retain_ns, 0)
    }

    /// Each WAL keeps up to `tail_bytes` of its newest frames in memory.
    pub(crate) fn with_memory(retain_ns: u64, tail_bytes: usize) -> Node {
        Node::with(&|options| LogOptions { retain_ns, tail_bytes, ..options })
    }

    pub(crate) fn with(change: &dyn Fn(LogOptions) -> LogOptions) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let disks = [0, 1, 2].map(|seed| Arc::new(SimulatedDisk::new(seed)));
        let space = Space::new(1 << 30, &SIGNALS.map(Signal::name));
        let open = |(signal, disk): (Signal, &Arc<SimulatedDisk>)| {
            let epoch = Epoch { counter: 1, random: 1 };
            let nonce = Box::new(|| fastrand::u64(..));
            let options = LogOptions::new(signal.name(), NodeId([1; 16]), epoch, space.clone(), nonce);
            let options = change(LogOptions { segment_bytes: SEGMENT_BYTES, tail_bytes: 0, ..options });
            let (log, _) = Log::open(disk.clone(), options, T0).unwrap();
            log.register(&[], T0).unwrap();
            (signal, log)
        };
        let logs = SIGNALS.into_iter().zip(&disks).map(open).collect();
        let storage = Storage {
            has_handed_over: false,
            directory: directory.path().join("search"),
            logs,
            outlet: Default::default(),
            labels: Arc::default(),
            calls: Default::default(),
        };
        Node { storage, searcher: Searcher::default(), disks, _directory: directory }
    }

    pub(crate) fn retaining() -> Node {
        Node::new(1_000_000 * SECOND)
    }

    /// Returns the frame's sequence number.
    pub(crate) fn store(&self, frame: &Frame) -> u64 {
        let signal = match frame.kind {
            FrameKind::OtlpTraces => 1,
            FrameKind::Pprof => 2,
            _ => 0,
        };
        let log = &self.storage.logs[signal].1;
        let header = envelope::header(frame.kind, &frame.intake_meta);
        let raw_len = (header.len() + frame.raw.len()) as u32;
        let appended_at = frame.intake_meta.received_at;
        let parts = &[&header[..], &frame.raw];
        let items = frame.items as u32;
        let seq = log.stats().synced_seq;
        log.append(NewFrame { parts, items, codec: Codec::Raw, raw_len, appended_at, ..NewFrame::default() }).unwrap();
        assert!(log.commit(appended_at).unwrap().wrote());
        seq
    }

    pub(crate) fn pass_of_logs(&self) -> Pass {
        Pass::new(&self.storage, Signal::Logs, None, &self.searcher)
    }

    /// Stores a frame of logs, and reads it as the gateway's reader would.
    pub(crate) fn store_and_pass(&self, frame: &Frame, pass: &mut Pass) {
        let seq = self.store(frame);
        let stored = self.storage.logs[0].1.reader(seq).read(1).unwrap().frames.remove(0);
        assert!(pass.add(0, &stored, true));
    }

    pub(crate) async fn index(&self) {
        self.searcher.index_texts(self.storage.clone()).await.unwrap();
    }

    pub(crate) async fn index_keys(&self) {
        self.searcher.update_index(self.storage.clone()).await.unwrap();
    }

    /// Forgets what is only in memory.
    pub(crate) fn restart(&mut self) {
        self.searcher = Searcher::default();
    }

    pub(crate) fn index_files(&self) -> Vec<std::path::PathBuf> {
        let files = std::fs::read_dir(&self.storage.directory).into_iter().flatten();
        files.map(|file| file.unwrap().path()).collect()
    }
}

pub(crate) fn first_page(records: Records, order: Order, limit: usize) -> Request {
    let paging = Paging { order, cursor: Default::default(), limit };
    Request { records, paging, node: "node".into(), view: None }
}

/// Returns the records of all pages, and the number of unreadable ones.
pub(crate) async fn all_pages(nodes: &[Node], mut request: Request) -> (Vec<Box<RawValue>>, u64) {
    let mut records = Vec::new();
    let mut unreadable = 0;
    loop {
        let mut merged = Part::default();
        for node in nodes {
            let part = node.searcher.search(node.storage.clone(), request.clone()).await.unwrap();
            merged.merge(serde_json::from_str(&serde_json::to_string(&part).unwrap()).unwrap(), &request.paging);
        }
        let page = merged.into_page(request.paging.order);
        assert!(page.records.len() <= request.paging.limit);
        records.extend(page.records);
        unreadable += page.searched.unreadable;
        if !page.searched.has_more {
            return (records, unreadable);
        }
        request.paging.cursor = page.next.parse().unwrap();
    }
}

pub(crate) fn parsed<T: serde::de::DeserializeOwned>(records: &[Box<RawValue>]) -> Vec<T> {
    records.iter().map(|record| serde_json::from_str(record.get()).unwrap()).collect()
}
