//! Reads and changes the watermarks by which a WAL recognises frames that are sent twice.
//!
//! A [`Stream`] is a source whose items are numbered, and its [`Watermark`] lists the ranges that are stored. There are
//! two copies: `intake.marks` has all that was appended, and `visible.marks` only what is synced. A commit adds the
//! ranges in its group's `seen` to the second.

use crate::append::Refused;
use crate::log::Log;
use crate::origin::{ReceivedRange, Stream, Watermark};
use crate::record::kind;

impl Log {
    /// The appended ranges of a stream; the intake deduplicates against them.
    pub fn watermark(&self, stream: &Stream) -> Option<Watermark> {
        self.0.intake.lock().marks.get(stream).cloned()
    }

    /// The appended ranges of the selected streams.
    pub fn marks(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        self.0.intake.lock().marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of the selected streams.
    pub fn marks_synced(&self, of: &dyn Fn(&Stream) -> bool) -> Vec<Watermark> {
        self.0.visible.lock().marks.iter().filter(|(stream, _)| of(stream)).map(|(_, mark)| mark.clone()).collect()
    }

    /// The synced ranges of a stream. Only these may be acknowledged.
    pub fn synced_watermark(&self, stream: &Stream) -> Option<Watermark> {
        self.0.visible.lock().marks.get(stream).cloned()
    }

    /// Records where a stream begins. The range between there and the first stored item then counts as missing instead
    /// of unknown.
    pub fn set_stream_start(&self, stream: &Stream, first: u64) {
        self.0.intake.lock().marks.entry(stream.clone()).or_default().begin(first);
        self.0.visible.lock().marks.entry(stream.clone()).or_default().begin(first);
    }

    /// Forgets streams that their senders no longer list. Takes effect with the next snapshot.
    pub fn forget_streams(&self, keep: &dyn Fn(&Stream, &Watermark) -> bool) {
        let mut intake = self.0.intake.lock();
        let pending: Vec<Stream> = intake.group.seen.iter().map(|range| range.stream.clone()).collect();
        let stays = |stream: &Stream, mark: &Watermark| keep(stream, mark) || pending.contains(stream);
        intake.marks.retain(|stream, mark| stays(stream, mark));
        self.0.visible.lock().marks.retain(|stream, mark| stays(stream, mark));
    }

    /// Records that the sender cannot supply `[from, to)` of a stream. The gap is stored in order with the frames, so
    /// that the watermark passes it only together with its record.
    pub fn gap(&self, stream: &Stream, from: u64, to: u64, reason: &str, now: u64) -> Result<(), Refused> {
        let inner = &*self.0;
        let mut intake = inner.intake.lock();
        if let Some(why) = &intake.closed {
            return Err(Refused::Closed { log: inner.name.clone(), why: why.clone() });
        }
        let seen =
            ReceivedRange { stream: stream.clone(), from, to, at: now, text: reason.chars().take(200).collect() };
        let payload = crate::state::gap_payload(&seen);
        let totals = intake.totals;
        intake.group.push_state(kind::GAP, &payload, inner.epoch, &totals, now);

        // The reason must not reach the watermark, whose text is the journal's cursor.
        let seen = ReceivedRange { text: String::new(), ..seen };
        seen.apply(&mut intake.marks);
        intake.group.seen.push(seen);
        Ok(())
    }
}
