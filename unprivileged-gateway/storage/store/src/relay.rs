//! Tracks how far the frames of other gateways are stored. [`crate::Intake::relay`] appends them.

use crate::incoming::Refusal;
use crate::{Store, frame_codec};
use bytes::Bytes;
use model::Malformed;
use model::record_limit::{RECORDS_MAX, TOO_MANY_RECORDS};
use model::signal::Signal;
use telemetry::now_ns;
use wal::{Codec, DestinationId, Epoch, NodeId, Stream, StreamProgress};

/// A frame from another gateway's WAL.
#[derive(Clone, Copy, Debug)]
pub struct Relayed<'a> {
    pub node: NodeId,
    pub epoch: Epoch,
    pub seq: u64,
    pub items: u32,
    pub codec: Codec,
    pub raw_len: u32,
    /// The hop count, including this gateway.
    pub hops: u8,
    /// The destinations to which the sender has delivered the frame, in the form of [`DestinationId::delivered`].
    pub done: &'a [DestinationId],
    pub payload: &'a [u8],
    /// Whether the frame has overtaken the sender's backlog.
    pub is_ahead: bool,
}

impl Relayed<'_> {
    pub(crate) fn decode(&self) -> Result<frame_codec::DecodedFrame, Malformed> {
        frame_codec::decode(&frame_codec::payload(self.codec, self.raw_len, &Bytes::copy_from_slice(self.payload))?)
    }

    /// The records are counted, because `items` is only what the sender says.
    pub(crate) fn has_too_many_records(&self) -> bool {
        let is_large = self.payload.len().max(self.raw_len as usize) > RECORDS_MAX;
        is_large && self.decode().is_err_and(|error| error.what == TOO_MANY_RECORDS)
    }
}

impl Store {
    /// Registers an epoch of another gateway before its frames arrive. See [`wal::Log::begin_epoch`].
    pub fn begin_relay(
        &self,
        signal: Signal,
        node: NodeId,
        epoch: Epoch,
        first: u64,
        next: u64,
    ) -> Result<(), Refusal> {
        let signal_log = self.log_for(signal)?;
        signal_log.log.begin_epoch(node, epoch, first, next, now_ns()).map_err(|e| self.refusal(signal_log, &e))
    }

    /// Waits for pending syncs, and returns the sequence number below which the frames of `node` are stored here or
    /// needed by no destination.
    pub async fn stored_up_to(&self, signal: Signal, node: NodeId) -> u64 {
        let Some(signal_log) = self.log(signal) else { return 0 };
        let mut rounds = signal_log.committer.rounds();
        let appended = signal_log.log.node_progress(node).appended;
        loop {
            let progress = signal_log.log.node_progress(node);
            // A failed commit takes back what was appended.
            if progress.synced >= appended.min(progress.appended) || rounds.changed().await.is_err() {
                return progress.synced;
            }
        }
    }

    /// Waits until the current position of every cursor is synced.
    pub async fn wait_cursors_synced(&self) {
        for signal_log in self.logs() {
            let mut rounds = signal_log.committer.rounds();
            signal_log.committer.wake(0, true);
            while signal_log.log.pending().cursors && rounds.changed().await.is_ok() {}
        }
    }

    /// Records, in order with the frames, that the sender will never supply `[from, to)`.
    pub fn declare_gap(&self, signal: Signal, stream: &Stream, from: u64, to: u64, cause: &str) -> Result<(), Refusal> {
        let signal_log = self.log_for(signal)?;
        signal_log.log.gap(stream, from, to, cause, now_ns()).map_err(|e| self.refusal(signal_log, &e))?;
        signal_log.committer.wake(signal_log.log.pending().bytes, true);
        Ok(())
    }

    /// Returns how far a stream is stored without a gap.
    pub fn reach(&self, signal: Signal, stream: &Stream) -> StreamProgress {
        self.log(signal).map(|signal_log| signal_log.log.stream_progress(stream)).unwrap_or_default()
    }

    /// Returns how far the frames of a stream from `first` on are stored without a gap.
    pub fn reach_from(&self, signal: Signal, stream: &Stream, first: u64) -> StreamProgress {
        self.log(signal).map(|signal_log| signal_log.log.progress_from(stream, first)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Storage;
    use config::{FakeEnvironment, Request, load};
    use telemetry::Telemetry;
    use telemetry::source::Source;

    const NODE: NodeId = NodeId([3; 16]);

    fn epoch_of(counter: u64) -> Epoch {
        Epoch { counter, random: 7 }
    }

    fn store(dir: &std::path::Path) -> Storage {
        let file = dir.join("gateway.yaml");
        let text = format!("storage: {{ path: '{}', max: 64MiB }}\nlocal_view: {{}}\n", dir.join("wal").display());
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        Storage::open(&loaded.config, Telemetry::new()).expect("failed to open the store")
    }

    fn append_frames(storage: &Storage, epoch: Epoch, seq: u64) -> Result<bool, &'static str> {
        let payload = b"letter";
        let frame = Relayed {
            node: NODE,
            epoch,
            seq,
            items: 1,
            codec: Codec::Raw,
            raw_len: 6,
            hops: 1,
            done: &[],
            payload,
            is_ahead: false,
        };
        storage.intake.relay(Signal::Logs, Source::Edge, &frame).map_err(|refusal| refusal.reason.name())
    }

    #[test]
    fn only_finished_epochs_are_forgotten() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let storage = store(dir.path());
        let appended = |counter| storage.store.reach(Signal::Logs, &Stream::Gateway(NODE, epoch_of(counter))).appended;
        let begin =
            |counter, first, next| storage.store.begin_relay(Signal::Logs, NODE, epoch_of(counter), first, next);
        assert!(begin(1, 5, 5).is_ok());
        assert_eq!(
            [5, 6, 5, 8].map(|seq| append_frames(&storage, epoch_of(1), seq)),
            [Ok(true), Ok(true), Ok(false), Err("order")]
        );
        // The edge has restarted. Its synced cursor lags our acknowledgement, so the old epoch may be sent again.
        assert!(begin(2, 6, 7).is_ok());
        assert_eq!(append_frames(&storage, epoch_of(2), 7), Ok(true));
        assert_eq!((appended(1), appended(2)), (7, 8));
        assert_eq!(append_frames(&storage, epoch_of(1), 6), Ok(false));
        // The edge's cursor has now passed the old epoch.
        assert!(begin(2, 8, 8).is_ok());
        let _ = storage
            .store
            .log(Signal::Logs)
            .expect("logs should be served")
            .log
            .commit(now_ns())
            .expect("failed to commit");
        assert!(begin(2, 8, 8).is_ok());
        assert_eq!((appended(1), appended(2)), (0, 8));
        // Frames that another core has acknowledged in the meantime are not expected here.
        assert!(begin(2, 9, 20).is_ok());
        assert_eq!([19, 20].map(|seq| append_frames(&storage, epoch_of(2), seq)), [Ok(false), Ok(true)]);
        storage.close();
    }
}
