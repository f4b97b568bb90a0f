//! Counts each log line and span for its service, and adds its frame to the window of the local view.
//!
//! It sees only the head of a record, and allocates nothing for it.

use super::window::Position;
use crate::disk::walk::{Content, Head, Sender, SenderDetails};
use crate::services::LineRun;
use crate::{SignalBuffers, View};
use model::envelope::FrameKind;
use model::signal::Signal;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use wal::Frame;

/// The lines of a sender are added to the figures as soon as they make this many runs.
const PENDING_RUNS_MAX: usize = 1024;

/// Collects what the records of one sender add to the figures, so that the view is locked once for all of them.
pub(in crate::disk) struct Counter {
    view: View,
    signal: Signal,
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
    pub(in crate::disk) fn new(view: View, signal: Signal) -> Counter {
        Counter {
            view,
            signal,
            received_ms: 0,
            is_sent: false,
            records: 0,
            sender: None,
            lines: Vec::new(),
            trace_ids: Vec::new(),
            first_request_end: None,
        }
    }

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

    pub(in crate::disk) fn begin_frame(&mut self, frame: &DecodedFrame) {
        self.received_ms = frame.intake_meta.received_at / 1_000_000;
        self.is_sent = frame.kind == FrameKind::OtlpLogs;
        self.view.note_sender(frame.kind, &frame.intake_meta, &frame.raw);
    }

    /// Adds the frame whose records have been counted to the window. It lies between the two positions of a shard.
    pub(in crate::disk) fn end_frame(&mut self, shard: usize, frame: &Frame, before: Position, after: Position) {
        self.flush();
        self.sender = None;

        let records = std::mem::take(&mut self.records);
        if self.signal == Signal::Logs {
            self.view.buffers().logs.add(shard, frame, records, before, after);
            self.view.0.new_lines.send_replace(());
        } else {
            self.view.buffers().traces.add(shard, frame, records, before, after);
        }
    }

    pub(in crate::disk) fn begin_sender(&mut self, sender: &Arc<Sender>) {
        if self.sender.as_ref().is_some_and(|current| Arc::ptr_eq(current, sender)) {
            return;
        }
        self.flush();
        self.sender = Some(sender.clone());
    }

    #[inline]
    pub(in crate::disk) fn add(&mut self, head: &Head<'_>, level: &str) {
        match &head.content {
            Content::Line(_) => {
                let line = LineRun::from((head.at / 1_000_000, level));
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
