//! The only work that the local view does for every log line and span: it counts the record for its service, and adds
//! the record's frame to the window.
//!
//! It reads only the head of a record, and allocates nothing for it.

use super::window::Position;
use crate::disk::walk::{Content, Head, Sender, SenderDetails, Visitor, Walker};
use crate::services::LineRun;
use crate::{SignalBuffers, View};
use logs::chunk::join::LineAssembler;
use model::envelope::FrameKind;
use model::otlp::RequestKind;
use model::signal::Signal;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use wal::Frame;

/// The lines of a sender are added to the figures as soon as they make this many runs.
const PENDING_RUNS_MAX: usize = 1024;

/// Follows the WALs of logs or those of traces.
pub(crate) struct Pass {
    signal: Signal,
    /// Each shard has a walker.
    walkers: Vec<Walker>,
    counter: Counter,
}

impl Pass {
    pub(crate) fn new(view: &View, signal: Signal) -> Pass {
        let storage = view.0.storage.get().cloned().unwrap_or_default();
        let walkers = storage.shards(signal).map(|_| Walker::new(storage.labels.clone())).collect();
        let counter = Counter {
            view: view.clone(),
            received_ms: 0,
            is_sent: false,
            records: 0,
            sender: None,
            lines: Vec::new(),
            trace_ids: Vec::new(),
            first_request_end: None,
        };
        Pass { signal, walkers, counter }
    }

    /// Returns false if the frame cannot be decoded. Its records before the fault are counted.
    pub(crate) fn add(&mut self, shard: usize, frame: &Frame) -> bool {
        let Pass { signal, walkers, counter } = self;
        let walker = &mut walkers[shard];

        let before = Position { seq: frame.seq, read_from: walker.read_from() };
        let is_valid = walker.walk(frame, counter);
        let after = Position { seq: frame.seq + 1, read_from: walker.read_from() };
        counter.end_sender();

        let records = std::mem::take(&mut counter.records);
        if *signal == Signal::Logs {
            counter.view.buffers().logs.add(shard, frame, records, before, after);
            counter.view.0.new_lines.send_replace(());
        } else {
            counter.view.buffers().traces.add(shard, frame, records, before, after);
        }
        is_valid
    }

    /// Returns the assembler of the first shard, which has the lines of files.
    pub(crate) fn assembler(&self) -> Option<&LineAssembler> {
        self.walkers.first().map(Walker::assembler)
    }
}

/// Collects what the records of one sender add to the figures, so that the view is locked once for all of them.
struct Counter {
    view: View,
    received_ms: u64,
    /// Whether the service has sent the lines of the current frame itself.
    is_sent: bool,
    /// The number of records in the current frame.
    records: u64,
    sender: Option<Arc<Sender>>,
    lines: Vec<LineRun>,
    trace_ids: Vec<[u8; 16]>,
    first_request_end: Option<u64>,
}

impl Counter {
    fn flush(&mut self) {
        let Some(sender) = &self.sender else { return };
        if self.lines.is_empty() && self.trace_ids.is_empty() {
            return;
        }

        let SignalBuffers { services, seen_traces, .. } = &mut *self.view.buffers();
        match &sender.shared {
            SenderDetails::Lines(group) => {
                services.add_lines(&group.service, self.received_ms, self.lines.drain(..), self.is_sent);
                if let Some(instance) = &group.instance {
                    services.add_instance(&group.service, instance, self.received_ms);
                }
            }
            SenderDetails::Spans(origin, _) => {
                for id in self.trace_ids.drain(..) {
                    seen_traces.add(id);
                }
                if let Some(end) = self.first_request_end.take() {
                    services.add_sender(origin, (end / 1_000_000).min(self.received_ms), self.received_ms);
                }
            }
            SenderDetails::Nothing => {}
        }
    }

    fn end_sender(&mut self) {
        self.flush();
        self.sender = None;
    }
}

impl Visitor for Counter {
    fn frame(&mut self, frame: &DecodedFrame) {
        self.received_ms = frame.intake_meta.received_at / 1_000_000;
        self.is_sent = frame.kind == FrameKind::OtlpLogs;
        self.view.note_sender(frame.kind, &frame.intake_meta, &frame.raw);
    }

    fn request(&mut self, _: RequestKind, _: &[u8]) -> bool {
        true
    }

    fn sender(&mut self, sender: &Arc<Sender>) -> bool {
        self.flush();
        self.sender = Some(sender.clone());
        true
    }

    #[inline]
    fn record(&mut self, _: &Arc<Sender>, _: u64, head: Head<'_>) {
        match &head.content {
            Content::Line(line) => {
                let line = LineRun::from((head.at / 1_000_000, line.level()));
                if !self.lines.last_mut().is_some_and(|run| run.extend(line)) {
                    self.lines.push(line);
                }
            }
            Content::Span(span) if span.trace_id != [0; 16] => {
                if self.trace_ids.last() != Some(&span.trace_id) {
                    self.trace_ids.push(span.trace_id);
                }
                if span.is_request() && self.first_request_end.is_none_or(|end| span.end < end) {
                    self.first_request_end = Some(span.end);
                }
            }
            Content::Span(_) | Content::Profile(..) => return,
        }

        self.records += 1;
        if self.lines.len() + self.trace_ids.len() >= PENDING_RUNS_MAX {
            self.flush();
        }
    }
}
