//! Bundles: several frames compressed together for a slow network path.
//!
//! Frames are decompressed and written into one zstd frame, so text that repeats between requests is sent once. Bundles are independent
//! of each other; the layout is in `docs/wire.md`. The first frame arrives only with the last.

use super::wire::{BUNDLE_BYTES_MAX, Bundle, Frame, HEAD_BYTES, Message, MessageHeader};
use bytes::{Buf, Bytes};
use model::Malformed;

/// Size of a frame in a bundle, excluding its payload. Unit: bytes.
const FRAME_OVERHEAD_BYTES: usize = 64;
/// A bundle that holds so much is full: more would save little, and its first frame would wait longer. Unit: bytes.
const FULL: usize = 1 << 20;
/// zstd's own default. The next levels take four times as long for a twentieth less.
const LEVEL: i32 = 3;

/// A bundle that is being filled.
#[derive(Debug)]
pub(super) struct BundleBuilder {
    content: Vec<u8>,
    most: usize,
}

impl BundleBuilder {
    /// `most`: what the other side takes at most, in bytes.
    pub(super) fn new(most: usize) -> BundleBuilder {
        BundleBuilder { content: Vec::new(), most: most.min(BUNDLE_BYTES_MAX) }
    }

    /// Whether a payload of so many bytes fits into a bundle that is empty.
    pub(super) fn takes(&self, raw: usize) -> bool {
        raw.saturating_add(FRAME_OVERHEAD_BYTES) <= self.most
    }

    /// Whether it must be sent before such a payload is added.
    pub(super) fn is_full_for(&self, raw: usize) -> bool {
        !self.content.is_empty() && self.content.len() + raw + FRAME_OVERHEAD_BYTES > self.most.min(FULL)
    }

    /// `raw`: the uncompressed payload.
    pub(super) fn add(&mut self, frame: Frame, raw: &[u8]) {
        let raw_len = raw.len() as u32;
        self.content.extend(Message::Frame(Frame { raw_len, ..frame }).bytes(raw.len()));
        self.content.extend(raw);
    }

    /// Empties it. None: compressed together they take as many bytes as `apart`, or so few that the other side would refuse it.
    pub(super) fn compress(&mut self, apart: usize) -> Option<(Bundle, Bytes)> {
        let content = std::mem::take(&mut self.content);
        let compressed = zstd::bulk::compress(&content, LEVEL).ok().filter(|compressed| compressed.len() < apart)?;
        let bundle = Bundle { content: content.len() as u32 };
        bundle.is_likely(compressed.len()).then(|| (bundle, compressed.into()))
    }
}

/// A received bundle, decompressed.
#[derive(Debug)]
pub(super) struct BundleReader(Bytes);

impl BundleReader {
    /// Errors: it does not match its header. Takes as much memory as [`Bundle::content`] declares, and no more.
    pub(super) fn new(bundle: Bundle, compressed: &[u8]) -> Result<BundleReader, Malformed> {
        let content = bundle.content as usize;
        match zstd::bulk::decompress(compressed, content) {
            Ok(opened) if opened.len() == content => Ok(BundleReader(opened.into())),
            _ => bad("it cannot be decompressed to the length that it declares"),
        }
    }

    /// The next frame, with its uncompressed payload; None after the last. Errors: the content is not a whole frame.
    pub(super) fn next(&mut self) -> Result<Option<(Frame, Bytes)>, Malformed> {
        let Some(head) = self.0.first_chunk::<HEAD_BYTES>() else {
            return if self.0.is_empty() { Ok(None) } else { bad("it ends within a frame") };
        };
        let head = MessageHeader::read(head)?;
        if self.0.len() - HEAD_BYTES < head.body + head.bulk {
            return bad("it ends within a frame");
        }
        self.0.advance(HEAD_BYTES);
        match head.message(&self.0.split_to(head.body))? {
            Message::Frame(frame) if frame.raw_len as usize == head.bulk => {
                Ok(Some((frame, self.0.split_to(head.bulk))))
            }
            _ => bad("it holds something that is no whole frame"),
        }
    }
}

fn bad<T>(what: &'static str) -> Result<T, Malformed> {
    Err(Malformed { part: "bundle of the edge protocol", what, at: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::Codec;

    fn frame(seq: u64, codec: Codec) -> Frame {
        Frame { seq, items: 3, raw_len: 0, codec, hops: 1, done: 0 }
    }

    fn raw(seq: u64) -> Vec<u8> {
        format!("request {seq}: the same names again; ").repeat(20).into_bytes()
    }

    fn all(mut opened: BundleReader) -> Result<Vec<(Frame, Bytes)>, Malformed> {
        std::iter::from_fn(|| opened.next().transpose()).collect()
    }

    #[test]
    fn frames_read_back_in_order_and_compress_better_together() {
        let mut packer = BundleBuilder::new(BUNDLE_BYTES_MAX);
        let mut apart = 0;
        for seq in 0..50 {
            apart += lz4_flex::block::compress(&raw(seq)).len();
            packer.add(frame(seq, if seq % 2 == 0 { Codec::Lz4 } else { Codec::Raw }), &raw(seq));
        }
        let (bundle, compressed) = packer.compress(apart).expect("it pays");
        assert!(compressed.len() * 3 < apart, "{} of {apart}", compressed.len());
        let out = all(BundleReader::new(bundle, &compressed).expect("it opens")).expect("frames");
        assert_eq!(out.len(), 50);
        for (seq, (frame_header, payload)) in (0..).zip(&out) {
            let codec = if seq % 2 == 0 { Codec::Lz4 } else { Codec::Raw };
            assert_eq!(*frame_header, Frame { raw_len: raw(seq).len() as u32, ..frame(seq, codec) });
            assert_eq!(*payload, raw(seq));
        }
        assert!(!packer.is_full_for(FULL), "it is empty again");
    }

    #[test]
    fn a_builder_reports_when_it_is_full_and_when_a_frame_never_fits() {
        let mut packer = BundleBuilder::new(10_000);
        assert!(packer.takes(9_000) && !packer.takes(10_000) && !packer.is_full_for(9_000));
        packer.add(frame(1, Codec::Raw), &[7; 6_000]);
        assert!(packer.is_full_for(6_000) && !packer.is_full_for(3_000));
        // A compression ratio that the receiver would refuse: it is sent unbundled.
        assert!(
            BundleBuilder::new(usize::MAX).takes(BUNDLE_BYTES_MAX / 2)
                && !BundleBuilder::new(usize::MAX).takes(BUNDLE_BYTES_MAX)
        );
        let mut packer = BundleBuilder::new(usize::MAX);
        packer.add(frame(1, Codec::Lz4), &vec![7; 1 << 20]);
        assert_eq!(packer.compress(usize::MAX), None);
        // Random bytes do not compress.
        let noise: Vec<u8> =
            (0..500u32).flat_map(|i| xxhash_rust::xxh3::xxh3_64(&i.to_le_bytes()).to_le_bytes()).collect();
        packer.add(frame(1, Codec::Raw), &noise);
        assert_eq!(packer.compress(noise.len()), None);
    }

    #[test]
    fn an_inconsistent_bundle_is_refused() {
        let open = |content: &[u8], reports: usize| {
            let compressed = zstd::bulk::compress(content, LEVEL).expect("it compresses");
            BundleReader::new(Bundle { content: reports as u32 }, &compressed).and_then(all)
        };
        let payload = raw(1);
        let good = [
            Message::Frame(Frame { raw_len: payload.len() as u32, ..frame(1, Codec::Raw) }).bytes(payload.len()),
            payload,
        ]
        .concat();
        assert_eq!(open(&good, good.len()).map(|frames| frames.len()), Ok(1));
        assert!(open(&good, good.len() - 1).is_err() && open(&good, good.len() + 1).is_err(), "another length");
        for cut in 1..good.len() {
            assert!(open(&good[..cut], cut).is_err(), "cut at {cut}");
        }
        // A frame whose payload is not as long as it declares, and a bundle in a bundle.
        let short = [Message::Frame(Frame { raw_len: 7, ..frame(1, Codec::Lz4) }).bytes(6), vec![0; 6]].concat();
        let nested = [Message::Bundle(Bundle { content: 6 }).bytes(6), vec![0; 6]].concat();
        assert!(open(&short, short.len()).is_err() && open(&nested, nested.len()).is_err());
        assert!(BundleReader::new(Bundle { content: 100 }, b"not zstd").is_err());
    }
}
