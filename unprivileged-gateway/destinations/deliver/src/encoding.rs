//! Chooses how a destination's frames are encoded, and the retry options for its protocol.

use crate::checkpoints::Checkpoints;
use crate::loki::{self, StreamRates};
use crate::pyroscope::Packer;
use crate::remote_write::series::SeriesEncoder;
use crate::series_as_otlp::SeriesAsOtlp;
use crate::settings::DeliverySettings;
use crate::transform::{EncodePosition, LokiEncoders, PushBatch, RecipientFilter, SpecialStreams};
use config::{Compression, DestinationRef};
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use retry::{Options, Order};
use std::time::Duration;
use store::Store;
use store::reader::file_lines;
use wal::Frame;

/// Loki accepts entries that are up to an hour behind the newest one of their stream.
const LOKI_ORDER: Order = Order::Within(Duration::from_secs(1_800));
/// The `patience` of destinations that cannot configure it.
const PATIENCE: Duration = Duration::from_secs(180);

pub(crate) enum Encoding {
    Loki(Box<LokiEncoders>, StreamRates),
    /// The translator is present if the destination has `series` enabled.
    Otlp(Option<Box<SeriesAsOtlp>>, Compression),
    Pyroscope(Packer),
    Series(Box<SeriesEncoder>),
}

impl Encoding {
    /// Returns `None` for remote write, whose encoding has state on disk, and for another gateway.
    pub(crate) fn stateless(settings: &DeliverySettings, store: &Store, signal: Signal) -> Option<Encoding> {
        match settings.to() {
            DestinationRef::Loki(to) => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from);
                let encoder = Box::new(LokiEncoders::new(loki::encoder(to, settings.files.clone()), cores));
                Some(Encoding::Loki(encoder, StreamRates::new(store.shards(signal).len() * settings.gateways)))
            }
            DestinationRef::Otlp(to) => {
                Some(Encoding::Otlp((to.series && signal == Signal::Metrics).then(Box::default), to.compression))
            }
            DestinationRef::Pyroscope(to) => Some(Encoding::Pyroscope(Packer::new(to, store.directory().node()))),
            DestinationRef::RemoteWrite(_) | DestinationRef::Prometheus(_) | DestinationRef::Edge(_) => None,
        }
    }

    /// Returns the checkpoints of an encoding whose output depends on earlier frames.
    pub(crate) fn checkpoints(&mut self) -> Option<&mut Checkpoints> {
        match self {
            Encoding::Series(encoder) => Some(encoder.checkpoints()),
            Encoding::Otlp(series, _) => series.as_mut()?.checkpoints.as_mut(),
            Encoding::Loki(..) | Encoding::Pyroscope(_) => None,
        }
    }

    /// Updates the state of a stateful encoding from frames that are not sent.
    pub(crate) fn skip(&mut self, frames: &[Frame]) {
        match self {
            Encoding::Series(encoder) => encoder.skip(frames),
            Encoding::Otlp(Some(series), _) => series.skip(frames),
            Encoding::Otlp(None, _) | Encoding::Loki(..) | Encoding::Pyroscope(_) => {}
        }
    }

    /// Notes that the frames before `seq` have nothing more for this encoding, so that its checkpoints keep up.
    pub(crate) fn pass(&mut self, seq: u64) {
        match self {
            Encoding::Series(encoder) => encoder.begin_record(seq),
            Encoding::Otlp(Some(series), _) => drop(series.begin_record(seq)),
            Encoding::Otlp(None, _) | Encoding::Loki(..) | Encoding::Pyroscope(_) => {}
        }
    }

    /// Returns the format of a rejected request in the quarantine.
    pub(crate) fn format(&self) -> &'static str {
        match self {
            Encoding::Loki(..) => "loki",
            Encoding::Otlp(..) => "otlp",
            Encoding::Pyroscope(_) => "pyroscope",
            Encoding::Series(_) => "series",
        }
    }

    /// Encodes the next round of a part, or returns `None` at its end.
    pub(crate) fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        special: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        match self {
            Encoding::Loki(encoder, rates) => filter.loki(encoder, rates, frames, position, special),
            Encoding::Otlp(..) if filter.signal == Signal::Profiles => filter.otlp_profiles(frames, position),
            Encoding::Otlp(series, compression) => filter.otlp(series.as_deref_mut(), *compression, frames, position),
            Encoding::Pyroscope(packer) => filter.pyroscope(packer, frames, position),
            Encoding::Series(encoder) => Some(encoder.encode(filter, &frames[position.take_rest()?])),
        }
    }
}

/// Returns an empty assembler for the lines of files, with the destination's maximum line length.
pub(crate) fn line_assembler(settings: &DeliverySettings) -> LineAssembler {
    let to = settings.to();
    let line_bytes =
        if let DestinationRef::Loki(to) = to { to.limits.line as usize } else { file_lines::OTLP_LINE_BYTES };
    file_lines::assembler(settings.open_line_bytes, line_bytes)
}

pub(crate) fn retry_options(settings: &DeliverySettings, signal: Signal) -> Options {
    let to = settings.to();
    let defaults = Options {
        order: Order::Any,
        is_idempotent: false,
        // Each profile needs its own request, so more of them run in parallel.
        concurrency: if signal == Signal::Profiles { 8 } else { 4 },
        request_bytes: usize::MAX,
        window_bytes: if to.tenant_choice().is_some() { 4 << 20 } else { 10 << 20 },
        lead_bytes: settings.lead_bytes,
        patience: PATIENCE,
    };
    match to {
        DestinationRef::Loki(to) => Options { order: LOKI_ORDER, patience: to.limits.stream_patience, ..defaults },
        DestinationRef::Otlp(to) => Options {
            order: if signal == Signal::Metrics { Order::Strict } else { Order::Any },
            request_bytes: usize::try_from(to.limits.request).unwrap_or(usize::MAX),
            ..defaults
        },
        // The window is smaller because these requests are kept compressed.
        DestinationRef::RemoteWrite(to) | DestinationRef::Prometheus(config::Offer { writer: to, .. }) => Options {
            order: Order::Strict,
            is_idempotent: true,
            window_bytes: 4 << 20,
            patience: to.limits.patience,
            ..defaults
        },
        DestinationRef::Pyroscope(_) | DestinationRef::Edge(_) => defaults,
    }
}
