//! Delivers every signal as OTLP, over HTTP ([`protocol`]) or [`grpc`].

mod encode;
mod grpc;
pub(crate) mod protocol;
pub(crate) mod series;

use crate::checkpoints::Checkpoints;
use crate::connection::Connection;
use crate::destination::{ConnectContext, DeliveryPolicy, Destination, EncoderContext, Encoders, OpenEncoder, Replay};
use crate::encoder::Encoder;
use crate::http_connection;
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use config::{Compression, OtlpDestination, Protocol};
use grpc::GrpcMethod;
use model::envelope::FrameKind;
use model::signal::Signal;
use net::http::SetupError;
use protocol::OtlpHttp;
use retry::Order;
use series::SeriesAsOtlp;
use std::sync::Arc;
use store::quarantine::ItemFormat;
use wal::Frame;

impl Destination for OtlpDestination {
    fn request_format(&self) -> ItemFormat {
        ItemFormat::Otlp
    }

    fn adjust_policy(&self, policy: &mut DeliveryPolicy, signal: Signal) {
        policy.retry.request_bytes = usize::try_from(self.limits.request).unwrap_or(usize::MAX);
        if signal == Signal::Metrics {
            policy.retry.order = Order::Strict;
        }
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        Ok(encoders(self.series, self.compression, context.signal))
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        let endpoint = context.to.url();
        let http = OtlpHttp { signal: context.signal, compression: self.compression };

        if self.protocol == Protocol::Grpc {
            let method = GrpcMethod::new(&endpoint, http);
            http_connection::connect(context, endpoint, Box::new(method))
        } else {
            http_connection::connect(context, protocol::http_url(&endpoint, context.signal), Box::new(http))
        }
    }

    fn replay(&self, context: EncoderContext<'_>) -> Result<Replay, SetupError> {
        let encoder = replay_encoder(self.series, self.compression, context.signal);
        Ok(Replay { encoder, connection: self.connect(context.for_connection())? })
    }
}

/// Returns the encoders of a destination that takes OTLP requests. `series` is its key of that name.
pub(super) fn encoders(series: bool, compression: Compression, signal: Signal) -> Encoders {
    if !series || signal != Signal::Metrics {
        return Encoders::Shared(Box::new(OtlpEncoder { series: None, compression }));
    }

    let open: OpenEncoder =
        Box::new(move |place, _| Box::new(OtlpEncoder { series: Some(SeriesAsOtlp::open(place)), compression }));
    Encoders::PerTenant { directory: "starts", changed_by: FrameKind::Series, open }
}

/// Like [`encoders`], for a replay, which keeps no state on disk.
pub(super) fn replay_encoder(series: bool, compression: Compression, signal: Signal) -> Box<dyn Encoder> {
    let series = if series && signal == Signal::Metrics { Some(SeriesAsOtlp::default()) } else { None };
    Box::new(OtlpEncoder { series, compression })
}

pub(crate) struct OtlpEncoder {
    /// The translator is present if the destination has `series` enabled.
    pub(crate) series: Option<SeriesAsOtlp>,
    pub(crate) compression: Compression,
}

impl Encoder for OtlpEncoder {
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        _: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        if filter.signal == Signal::Profiles {
            filter.otlp_profiles(frames, position)
        } else {
            filter.otlp(self.series.as_mut(), self.compression, frames, position)
        }
    }

    fn checkpoints(&mut self) -> Option<&mut Checkpoints> {
        self.series.as_mut()?.checkpoints.as_mut()
    }

    fn skip(&mut self, frames: &[Frame]) {
        if let Some(series) = &mut self.series {
            series.skip(frames);
        }
    }

    fn pass(&mut self, seq: u64) {
        if let Some(series) = &mut self.series {
            series.begin_record(seq);
        }
    }
}
