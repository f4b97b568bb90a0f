//! Translates OTLP metrics (`ExportMetricsServiceRequest`) to Prometheus series (`prometheus.WriteRequest`).
//!
//! The mapping is that of Prometheus' own OTLP receiver. Deltas become running sums ([`series_state`]), of which each
//! member of a cluster has its own ([`member`]). Resources that would share an `instance` are kept apart ([`writers`]),
//! and counters begin with a zero ([`start_zero`]). [`to_otlp`] is the other direction.
//!
//! **Deltas.** A running sum must survive a restart, or the receiver sees a false reset, and a request that is built
//! again must have the same bytes. The state therefore depends only on the records and their order, not on a clock, the
//! backend's responses or randomness. A reader of the WAL follows three rules:
//! 1. Each record goes through [`Translator::request`] once, in WAL order, even if it is not sent. A retry reuses the
//!    same bytes.
//! 2. Before the cursor enters a segment, [`Translator::checkpoint`] is written to disk if the state has changed, with
//!    the number of the record after the last change. Older checkpoints are deleted once the synced cursor has passed
//!    that number.
//! 3. At startup, the newest checkpoint that is not beyond the cursor is restored, and the records up to the cursor are
//!    replayed without being sent.
//!
//! The WAL keeps the cursor's segment and all later ones, so the records for rule 3 are always available. Without a
//! checkpoint, sums start at zero. Receivers see a counter reset, so only the first interval's rate is wrong.
//!
//! Limitation: a request can grow a lot, because the resource's labels are sent with each series. The output is
//! therefore produced in rounds of a few MiB ([`ResumePoint`]), and each round walks the request again up to its start.

mod checkpoint;
mod classic;
mod generations;
mod identity;
mod label_builder;
mod member;
mod native;
mod options;
mod point;
mod resource;
mod series_state;
mod series_writer;
mod start_zero;
pub mod to_otlp;
mod walk;
mod writers;

pub use checkpoint::EMPTY_CHECKPOINT_BYTES;
pub use options::{ALL_ATTRIBUTES, StartZeros, TranslateOptions};

use classic::ExplicitHistogram;
use label_builder::LabelBuilder;
use model::Malformed;
use model::envelope::IntakeMetadata;
use native::ExponentialHistogram;
use series_state::SeriesState;
use walk::RequestState;

const STALE: f64 = f64::from_bits(crate::series::STALE);

/// The output size after which a round ends. The last point may add up to [`POINT_BYTES_MAX`].
pub const ROUND_BYTES: usize = 4 << 20;
/// The maximum output size of one point. Larger points are not translated.
pub const POINT_BYTES_MAX: usize = 4 << 20;

/// The position in a request at which the next round begins. The default is the start of the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumePoint(u64);

/// The counts of one round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TranslateCounts {
    /// The number of samples and native histograms written, including `target_info`.
    pub items: u32,
    /// The number of data points translated.
    pub points: u32,
    pub exemplars: u32,
    /// The number of points without a sample of their own. These are duplicates, such as the deltas of a request that
    /// the sender retried, and deltas that only a later sample of their sum will include.
    pub repeated: u32,
    /// The number of points that were skipped because they are more than ten minutes ahead of their receive time.
    pub too_far_ahead: u32,
    /// The length of the leading output that holds zeros at start times, and the samples that fill gaps. A receiver
    /// with newer samples may reject them, so they must be sent first, in separate requests.
    pub zero_bytes: usize,
    /// The length of the trailing output that holds non-delta points older than the last one of their series. A
    /// receiver may reject them, so they must be sent in separate requests.
    pub late_bytes: usize,
    /// The number of points that were skipped because no series can represent them. The caller quarantines the record.
    pub unfit: u32,
    /// The reason why the first of the points in `unfit` was skipped.
    pub why: Option<&'static str>,
    /// The number of running sums that were evicted, or restarted because their bounds changed. Receivers see a reset.
    pub restarted: u32,
    /// The start of the next round, if the request is not finished.
    pub next: Option<ResumePoint>,
}

/// Two resources that write to the same series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collision {
    pub job: String,
    pub instance: String,
    /// The name of a resource attribute in which they differ.
    pub attribute: String,
}

/// The default state size, which holds about 130,000 series plus 130,000 delta counters or 25,000 delta histograms.
pub const STATE_BYTES_MAX: usize = 48 << 20;

/// Translates the requests of one WAL for one of its readers.
#[derive(Debug)]
pub struct Translator {
    options: TranslateOptions,
    series_state: SeriesState,
    point_labels: LabelBuilder,
    exemplar_labels: LabelBuilder,
    classic: ExplicitHistogram,
    native: ExponentialHistogram,
    /// Buffers for the zeros at start times and for the late points of the current round.
    zeros: Vec<u8>,
    late: Vec<u8>,
    request: RequestState,
}

/// The first bytes of a checkpoint, which identify its format and version.
const CHECKPOINT: &checkpoint::Header = b"bhsums\x00\x01";

impl Default for Translator {
    fn default() -> Translator {
        Translator::new(STATE_BYTES_MAX, TranslateOptions::default())
    }
}

impl Translator {
    /// Creates a translator whose series state takes at most `capacity` bytes; see [`STATE_BYTES_MAX`].
    pub fn new(capacity: usize, options: TranslateOptions) -> Translator {
        Translator {
            options: options.with_label_names(),
            series_state: SeriesState::new(capacity),
            point_labels: LabelBuilder::default(),
            exemplar_labels: LabelBuilder::default(),
            classic: ExplicitHistogram::default(),
            native: ExponentialHistogram::default(),
            zeros: Vec::new(),
            late: Vec::new(),
            request: RequestState::default(),
        }
    }

    /// Appends one round of a request to `out`, as `prometheus.WriteRequest`: series with sorted labels, and the
    /// metadata of their families.
    ///
    /// A resource's enrichment in `intake_meta` is treated like its attributes, but never overrides them. The receive
    /// time is used for `target_info` and for points without a time. `from` is the default at first, and then the
    /// previous round's `next`.
    ///
    /// Fails if the request is malformed. `out` is then unchanged, and a retry will not help.
    pub fn request(
        &mut self,
        raw: &[u8],
        intake_meta: &IntakeMetadata,
        from: ResumePoint,
        out: &mut Vec<u8>,
    ) -> Result<TranslateCounts, Malformed> {
        let original_len = out.len();
        let result = walk::request(self, raw, intake_meta, from, out);
        if result.is_err() {
            out.truncate(original_len);
        }
        result
    }

    /// Returns the collisions that were found in the last request, up to a limit.
    pub fn collisions(&self) -> &[Collision] {
        &self.request.collisions
    }

    /// Returns a selector for the first metric of the last request that has a point which no series can represent.
    pub fn first_unfit(&self) -> &str {
        &self.request.first_unfit
    }

    /// Serialises all state that later requests depend on. It takes at most some tens of MiB.
    pub fn checkpoint(&self) -> Vec<u8> {
        let state = if self.series_state.is_empty() { None } else { Some(&self.series_state) };
        checkpoint::write(CHECKPOINT, state)
    }

    /// Restores the state of a new translator. Fails if the checkpoint is damaged or was written by another version.
    pub fn restore(&mut self, checkpoint: &[u8]) -> Result<(), Malformed> {
        if let Some(series_state) = checkpoint::read(CHECKPOINT, checkpoint)? {
            self.series_state = series_state;
        }
        Ok(())
    }
}
