//! Encodes quarantined series again. OTLP metrics cannot be replayed, because their sums depend on earlier frames.

use crate::encoder::Encoder;
use crate::push::Push;
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use bytes::Bytes;
use metrics::remote_write::{self, Options, Part};
use model::envelope::FrameKind;
use store::frame_codec::{self, DecodedFrame};
use wal::Frame;

pub(super) struct ReplayEncoder(remote_write::Encoder);

impl ReplayEncoder {
    pub(super) fn new(options: Options) -> ReplayEncoder {
        ReplayEncoder(remote_write::Encoder::new(options))
    }

    fn split(&mut self, frame: &Frame) -> Result<Vec<Part>, String> {
        let Ok(DecodedFrame { kind: FrameKind::Series, intake_meta, raw }) = frame_codec::open(frame) else {
            return Err("the item contains no series that can be sent".to_owned());
        };

        let split =
            if intake_meta.is_pushed() { self.0.split_pushed(&raw) } else { self.0.split(&raw, Default::default()) };
        Ok(split.map_err(|error| error.to_string())?.parts)
    }
}

impl Encoder for ReplayEncoder {
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        _: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        let mut out = PushBatch::default();
        for frame in &frames[position.take_rest()?] {
            let request = |part: &Part| {
                let mut push = Push::whole(remote_write::body([part].into_iter()), part.bytes(), String::new(), frame);
                push.items = part.tally.items().into();
                push
            };
            match self.split(frame) {
                Ok(parts) => out.pushes.extend(parts.iter().map(request)),
                Err(why) => out.rejected.push(filter.malformed(frame, &why)),
            }
        }
        Some(out)
    }

    fn restore_request(&self, stored: &Bytes) -> Result<Bytes, String> {
        let compressed = snap::raw::Encoder::new().compress_vec(stored).map_err(|error| error.to_string())?;
        Ok(compressed.into())
    }
}
