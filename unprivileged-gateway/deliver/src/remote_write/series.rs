//! Cuts frames of the metrics WAL into parts.
//!
//! The same frames and the same configuration give the same parts, after a crash too: how a record is cut decides what a receiver has
//! stored of it, all or nothing.

use super::delta_to_cumulative::DeltaToCumulative;
use super::rejected::RejectedSeries;
use bytes::Bytes;
use config::Relabel;
use model::Malformed;
use model::envelope::Kind;
use model::relabel::{Rule, RuleError, Rules};
use model::remote_write::{Encoder, Options, Part, Protocol, SplitOptions, SplitRecord};
use net::http::SetupError;
use std::sync::Arc;
use store::frame_codec::{self, DecodedFrame};
use wal::{Codec, Frame, Log};
use xxhash_rust::xxh3::xxh3_64;

/// Lane of everything that came as OTLP: its series are not bound to a connection.
const OTLP_LANE: u64 = 0;

/// Rule under which points are left out that were there before, and late deltas: a sum cannot be changed afterwards.
const NOT_NEWER: &str = "not_newer";
/// Rule under which points are left out that are more than ten minutes ahead of their receipt, as scraped samples are.
const TOO_FAR_AHEAD: &str = "too_far_ahead";

/// What a record became.
pub(super) struct SplitResult {
    pub(super) lane: u64,
    /// Unix nanoseconds.
    pub(super) received_at: u64,
    pub(super) cuts: SplitRecord,
    /// Points of OTLP that no series can express.
    pub(super) unfit: Option<UnsupportedPoints>,
    /// Counters that were reset.
    pub(super) restarted: u32,
}

/// They are in quarantine with their whole request.
pub(super) struct UnsupportedPoints {
    pub(super) why: &'static str,
    pub(super) points: u32,
    pub(super) request: Bytes,
}

/// The options of a configured destination. Errors: a relabelling rule that cannot be used.
pub fn options(to: &config::RemoteWrite) -> Result<Options, RuleError> {
    let rules: Vec<Rule> = to.write_relabel.iter().map(Relabel::rule).collect();
    Ok(Options {
        protocol: if to.protocol == 2 { Protocol::Two } else { Protocol::One },
        external_labels: to.external_labels.clone(),
        relabel: Rules::new(&rules)?,
        native_histograms: to.native_histograms,
        samples_max: to.limits.samples.max(1),
    })
}

/// Cuts the records of one destination, each once and in the order of the log.
pub(super) struct RecordSplitter {
    encoder: Encoder,
    sums: DeltaToCumulative,
    rejected: Arc<RejectedSeries>,
}

impl RecordSplitter {
    /// Errors: a relabelling rule that cannot be used.
    pub(super) fn new(
        name: &str,
        to: &config::RemoteWrite,
        sums: DeltaToCumulative,
    ) -> Result<RecordSplitter, SetupError> {
        let options = options(to).map_err(|e| SetupError::Other {
            destination: format!("remote_write/{name}"),
            why: format!("write_relabel: {e}"),
        })?;
        Ok(RecordSplitter { encoder: Encoder::new(options), sums, rejected: Arc::default() })
    }

    /// Series whose samples go apart from the others.
    pub(super) fn rejected(&self) -> Arc<RejectedSeries> {
        self.rejected.clone()
    }

    pub(super) fn has_families(&self) -> bool {
        self.encoder.has_families()
    }

    /// Metadata of the families that were read since the last call.
    pub(super) fn families(&mut self) -> Vec<Part> {
        self.encoder.families()
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.encoder.protocol()
    }

    /// Updates the running sums from a frame that is not sent.
    pub(super) fn update_sums(&mut self, log: &Log, frame: &Frame) {
        self.sums.begin_segment(log, frame.seq);
        // Only series are compressed, and they have no sums.
        if frame.codec == Codec::Raw
            && let Ok(DecodedFrame { kind: Kind::OtlpMetrics, intake_meta, raw }) = frame_codec::open(frame)
        {
            let _ = self.sums.request(&raw, &intake_meta, |_, _| Ok(()));
        }
    }

    /// The cursor on the disk has come to this record.
    pub(super) fn passed(&mut self, cursor: u64) {
        self.sums.remove_old_checkpoints(cursor);
    }

    /// Errors: nothing of this frame can be sent, ever.
    pub(super) fn sort(&mut self, log: &Log, frame: &Frame) -> Result<SplitResult, Malformed> {
        self.sums.begin_segment(log, frame.seq);
        let DecodedFrame { kind, intake_meta, raw } = frame_codec::open(frame)?;
        let received_at = intake_meta.received_at;
        let RecordSplitter { encoder, sums, rejected } = self;
        let is_apart = |series| rejected.is_apart(series);
        let apart = (!rejected.is_empty()).then_some(&is_apart as &dyn Fn(u64) -> bool);
        if kind == Kind::Series {
            let lane = xxh3_64(intake_meta.peer.as_bytes()).max(1);
            let cuts = encoder.split(&raw, SplitOptions { apart, ..SplitOptions::default() })?;
            return Ok(SplitResult { lane, received_at, cuts, unfit: None, restarted: 0 });
        }
        if kind != Kind::OtlpMetrics {
            return Err(Malformed { part: "record", what: "it holds no metrics", at: 0 });
        }
        let mut cuts = SplitRecord::default();
        let points = sums.request(&raw, &intake_meta, |series, late| {
            let apart = apart.filter(|_| !late);
            let SplitRecord { parts, dropped } = encoder.split(series, SplitOptions { once: true, apart, late })?;
            cuts.parts.extend(parts);
            dropped.into_iter().for_each(|(rule, count)| *cuts.dropped.entry(rule).or_default() += count);
            Ok(())
        })?;
        let left_out = [(NOT_NEWER, points.repeated), (TOO_FAR_AHEAD, points.too_far_ahead)];
        cuts.dropped.extend(left_out.into_iter().filter(|(_, count)| *count > 0));
        let why = points.why.unwrap_or("no series can express it");
        let unfit = (points.unfit > 0).then(|| UnsupportedPoints { why, points: points.unfit, request: raw });
        Ok(SplitResult { lane: OTLP_LANE, received_at, cuts, unfit, restarted: points.restarted })
    }
}
