//! Reads one signal of the WAL for a core, and decides which part of each frame the core gets.

use super::super::{frame_work, hop_limit_message};
use super::in_flight::Records;
use super::open_stream::Interruption;
use crate::wire::{Cause, HOPS_MAX};
use logs::chunk::FileLabels;
use model::signal::Signal;
use std::sync::Arc;
use store::backlog::{Backlog, Purpose, exclusion};
use store::reader::router::Router;
use store::release::{self, Recipient};
use store::saved_state::READ_RETRY_DELAY;
use store::{Outcome, QuarantineItem, frame_codec};
use wal::{DestinationId, Frame, ReadBatch, Reader};

/// The number of stored bytes that are read from the WAL at a time.
const READ_BYTES: usize = 512 << 10;

pub(super) struct FrameSource {
    pub(super) id: DestinationId,
    pub(super) signal: Signal,
    pub(super) backlog: Backlog,
    pub(super) recipient: Recipient,
    pub(super) router: Option<Router>,
    pub(super) files: Arc<FileLabels>,
}

impl FrameSource {
    pub(super) fn read(&self, reader: &mut Reader) -> Result<ReadBatch, Interruption> {
        let purpose = if self.router.is_some() { Purpose::Route } else { Purpose::Send };
        self.backlog.read(reader, READ_BYTES, purpose).ok_or(Interruption::Pause(READ_RETRY_DELAY))
    }

    /// If a frame is not for this destination, returns how it is counted and what the core is told.
    pub(super) fn exclusion(&self, frame: &mut Frame) -> Option<(Records, Cause)> {
        let records = Records::new(exclusion(&self.recipient, frame)?, frame.items.into());
        Some((records, if frame.was_delivered(&self.id) { Cause::Delivered } else { Cause::Excluded }))
    }

    /// If `max_age` or `at_most` drops a frame, returns how it is counted.
    pub(super) fn expiry(&self, frame: &Frame) -> Option<Records> {
        self.backlog.expired(frame.seq).map(|outcome| Records::new(outcome, frame.items.into()))
    }

    /// If a frame has passed too many gateways, returns its item for the quarantine.
    pub(super) fn hop_rejection(&self, frame: &Frame) -> Option<QuarantineItem> {
        (frame.hops >= HOPS_MAX).then(|| self.rejection(frame, "hops", &hop_limit_message()))
    }

    pub(super) fn rejection(&self, frame: &Frame, reason: &'static str, why: &str) -> QuarantineItem {
        QuarantineItem::of_frame(&self.id, self.signal, frame, reason, why)
    }

    /// Returns the part of a frame that the route selects, and the number of the other records. If it selects nothing,
    /// the error says how the frame is counted.
    pub(super) fn select(&self, frame: Frame) -> Result<(Frame, u64), Records> {
        let items = u64::from(frame.items);
        let mut frame = release::forwarded(frame);
        if let Some(router) = &self.router {
            frame = router.wanted(&frame).ok_or(Records::new(Outcome::Unwanted, items))?;
            self.backlog.prepare_part(frame.seq, &mut frame);
        }

        let unwanted = items.saturating_sub(frame.items.into());
        Ok((self.with_labels(frame), unwanted))
    }

    /// Like [`FrameSource::select`], but the connection stays alive meanwhile.
    pub(super) async fn select_without_blocking(self: &Arc<Self>, frame: Frame) -> Result<(Frame, u64), Records> {
        if self.router.is_none() && !self.has_labels() {
            return self.select(frame);
        }
        let source = self.clone();
        frame_work::run(frame.raw_len, move || source.select(frame)).await
    }

    /// Whether the lines of files get labels here that the core does not know.
    fn has_labels(&self) -> bool {
        self.signal == Signal::Logs
            && (!self.files.pods.is_empty() || self.files.files.values().any(|it| !it.is_empty()))
    }

    fn with_labels(&self, frame: Frame) -> Frame {
        if !self.has_labels() {
            return frame;
        }
        frame_codec::with_metadata(frame, |metadata| metadata.file.as_mut().is_some_and(|file| self.files.attach(file)))
    }
}
