//! Appends the frames of other gateways unchanged, with one more hop and their node, epoch and sequence number.
//!
//! Duplicates are recognised by that origin. The payload is not validated again; a reader that cannot decode it quarantines it.

use crate::Store;
use crate::append::unavailable;
use crate::intake::Refusal;
use model::signal::Signal;
use telemetry::now_ns;
use telemetry::source::Source;
use wal::{Appended, Codec, DestinationId, Epoch, NewFrame, NodeId, Origin, Stream, StreamProgress};

/// A frame of another gateway's log.
#[derive(Clone, Copy, Debug)]
pub struct Relayed<'a> {
    pub node: NodeId,
    pub epoch: Epoch,
    pub seq: u64,
    pub items: u32,
    pub codec: Codec,
    pub raw_len: u32,
    /// Including this gateway.
    pub hops: u8,
    /// Destinations that have it from the sender, as [`DestinationId::delivered`] writes them.
    pub done: &'a [DestinationId],
    pub payload: &'a [u8],
}

impl Store {
    /// Appends a frame behind the one before it. False: it is held already. Err: the sender still holds it.
    pub fn relay(&self, signal: Signal, source: Source, frame: &Relayed<'_>) -> Result<bool, Refusal> {
        let l = self.log_for(signal)?;
        self.check_capacity(l, source)?;
        let draining = l.draining.load();
        let both: Vec<DestinationId>;
        let done = match frame.done {
            [] => &**draining,
            done => {
                both = draining.iter().chain(done).cloned().collect();
                &both
            }
        };
        let origin = Origin::Gateway { node: frame.node, epoch: frame.epoch, seq: frame.seq };
        let new = NewFrame {
            parts: &[frame.payload],
            items: frame.items,
            codec: frame.codec,
            raw_len: frame.raw_len,
            hops: frame.hops,
            origin: Some(&origin),
            done,
            appended_at: now_ns(),
            after: 0,
        };
        match l.log.append(new).map_err(|e| self.refusal(l, &e))? {
            Appended::New { .. } => {
                l.committer.wake(l.log.pending().bytes, true);
                Ok(true)
            }
            Appended::Duplicate { .. } => Ok(false),
            // An earlier frame was refused after its append, because the disk failed.
            Appended::Rewind { to } | Appended::Trim { from: to, .. } => {
                Err(unavailable("order", format!("the {signal} log needs frame {to} before frame {}", frame.seq)))
            }
        }
    }

    /// Another gateway begins to send the frames of one of its starts: see [`wal::Log::begin_epoch`].
    pub fn begin_relay(
        &self,
        signal: Signal,
        (node, epoch): (NodeId, Epoch),
        first: u64,
        next: u64,
    ) -> Result<(), Refusal> {
        let l = self.log_for(signal)?;
        l.log.begin_epoch(node, epoch, (first, next), now_ns()).map_err(|e| self.refusal(l, &e))
    }

    /// Registers and syncs the destinations of another member's frames before the first frame arrives. Blocks on the disk if one is new.
    pub fn adopt(&self, signal: Signal, ids: &[DestinationId]) -> Result<(), Refusal> {
        let l = self.log_for(signal)?;
        l.log.adopt(ids, now_ns()).map_err(|e| unavailable("closed", e.to_string()))
    }

    /// Everything of a node's log below this number is held here, or needed by no destination. Waits for what is on its way to the disk.
    pub async fn stored_up_to(&self, signal: Signal, node: NodeId) -> u64 {
        let Some(l) = self.log(signal) else { return 0 };
        let mut rounds = l.committer.rounds();
        let appended = l.log.node_progress(node).appended;
        loop {
            let synced = l.log.node_progress(node).synced;
            if synced >= appended || rounds.changed().await.is_err() {
                return synced;
            }
        }
    }

    /// Waits until every cursor is on the disk as it is in memory.
    pub async fn wait_cursors_synced(&self) {
        for l in self.logs() {
            let mut rounds = l.committer.rounds();
            while l.log.pending().cursors && rounds.changed().await.is_ok() {}
        }
    }

    /// The sender will never supply `[from, to)`: recorded in order with the frames.
    pub fn declare_gap(
        &self,
        signal: Signal,
        stream: &Stream,
        (from, to): (u64, u64),
        cause: &str,
    ) -> Result<(), Refusal> {
        let l = self.log_for(signal)?;
        l.log.gap(stream, from, to, cause, now_ns()).map_err(|e| self.refusal(l, &e))?;
        l.committer.wake(l.log.pending().bytes, true);
        Ok(())
    }

    /// How far a stream is held without a hole.
    pub fn reach(&self, signal: Signal, stream: &Stream) -> StreamProgress {
        self.log(signal).map(|l| l.log.stream_progress(stream)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{FakeEnvironment, Request, load};
    use telemetry::Telemetry;

    const NODE: NodeId = NodeId([3; 16]);

    fn start(counter: u64) -> Epoch {
        Epoch { counter, random: 7 }
    }

    fn store(dir: &std::path::Path) -> Store {
        let file = dir.join("gateway.yaml");
        let text = format!("storage: {{ path: '{}', max: 64MiB }}\nlocal_view: {{}}\n", dir.join("wal").display());
        std::fs::write(&file, text).expect("a temporary folder takes a file");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        Store::open(&loaded.config, Telemetry::new()).expect("a fresh folder opens")
    }

    fn append_frames(store: &Store, epoch: Epoch, seq: u64) -> Result<bool, &'static str> {
        let payload = b"letter";
        let frame =
            Relayed { node: NODE, epoch, seq, items: 1, codec: Codec::Raw, raw_len: 6, hops: 1, done: &[], payload };
        store.relay(Signal::Logs, Source::Edge, &frame).map_err(|refusal| refusal.reason)
    }

    #[test]
    fn only_finished_epochs_are_forgotten() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let store = store(dir.path());
        let appended = |counter| store.reach(Signal::Logs, &Stream::Gateway(NODE, start(counter))).appended;
        let begin = |counter, first, next| store.begin_relay(Signal::Logs, (NODE, start(counter)), first, next);
        assert!(begin(1, 5, 5).is_ok());
        assert_eq!(
            [5, 6, 5, 8].map(|seq| append_frames(&store, start(1), seq)),
            [Ok(true), Ok(true), Ok(false), Err("order")]
        );
        // The edge has restarted. Its synced cursor lags our acknowledgement, so the old epoch may be sent again.
        assert!(begin(2, 6, 7).is_ok());
        assert_eq!(append_frames(&store, start(2), 7), Ok(true));
        assert_eq!((appended(1), appended(2)), (7, 8));
        assert_eq!(append_frames(&store, start(1), 6), Ok(false));
        // Now it is over.
        assert!(begin(2, 8, 8).is_ok());
        let _ = store.log(Signal::Logs).expect("it is served").log.commit(now_ns()).expect("the disk works");
        assert!(begin(2, 8, 8).is_ok());
        assert_eq!((appended(1), appended(2)), (0, 8));
        // What another core has confirmed in between is not waited for.
        assert!(begin(2, 9, 20).is_ok());
        assert_eq!([19, 20].map(|seq| append_frames(&store, start(2), seq)), [Ok(false), Ok(true)]);
        store.close();
    }
}
