//! Decompresses the batches that a consumer fetches, within bounded memory.
//!
//! librdkafka expands all batches of a response at once and without a limit, so a megabyte could become gigabytes. The
//! program therefore makes it call [`expand`] instead (`gateway/src/kafka_batches.rs`), on the thread of the broker.
//!
//! - While too many expanded bytes of that broker are unread, a batch is postponed, and librdkafka fetches it again.
//! - A batch that is too large or damaged is replaced by a *substitute*: one message with the compressed bytes, whose
//!   key is [`SUBSTITUTE_KEY`] and the reason. So it arrives with its topic and offset, and reading continues after it.
//!
//! Limitations: Snappy stays with librdkafka, because it expands at most 22 times. Its messages and uncompressed ones
//! are therefore limited only by the size of a response. A substitute has the format of Kafka 0.11 and later, so such a
//! batch of an older format stops its partition.

use model::wire::{put_varint, varint, zigzag};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum size of a batch after decompression.
pub const BATCH_BYTES_MAX: usize = 32 << 20;
/// No further batch of a broker is expanded while this much of the earlier ones is in memory.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// What librdkafka allocates for each message beside its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 384;
/// The maximum number of messages in a batch. Producers usually stop at 10,000.
const MESSAGES_MAX: usize = 250_000;
pub const SUBSTITUTE_KEY: &[u8] = b"\0bulkhead-unreadable-batch\0";

thread_local! {
    static UNREAD_BYTES: Arc<AtomicUsize> = Arc::default();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    Gzip,
    Lz4,
    Zstd,
}

/// The messages of a batch, which count as unread until this is dropped.
pub struct Expanded {
    bytes: Vec<u8>,
    memory_bytes: usize,
    unread_bytes: Arc<AtomicUsize>,
}

impl Expanded {
    /// They are never empty.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Expanded {
    fn drop(&mut self) {
        self.unread_bytes.fetch_sub(self.memory_bytes, Ordering::Relaxed);
    }
}

/// Returns the messages of a batch or a substitute, or `None` if the batch is postponed.
pub fn expand(codec: Codec, compressed: &[u8]) -> Option<Expanded> {
    let unread_bytes = UNREAD_BYTES.with(Arc::clone);
    if unread_bytes.load(Ordering::Relaxed) >= UNREAD_BYTES_MAX {
        return None;
    }

    let bytes = match decompress(codec, compressed) {
        Ok(bytes) if bytes.len() > BATCH_BYTES_MAX => {
            substitute(compressed, &format!("its batch expands to more than {} MiB", BATCH_BYTES_MAX >> 20))
        }
        Ok(bytes) if bytes.is_empty() => substitute(compressed, "its batch is empty"),
        Ok(bytes) if count_messages(&bytes) > MESSAGES_MAX => {
            substitute(compressed, &format!("its batch has more than {MESSAGES_MAX} messages"))
        }
        Ok(bytes) => bytes,
        Err(error) => substitute(compressed, &format!("its batch cannot be decompressed: {error}")),
    };
    let memory_bytes = bytes.len() + count_messages(&bytes) * MESSAGE_OVERHEAD_BYTES;
    unread_bytes.fetch_add(memory_bytes, Ordering::Relaxed);
    Some(Expanded { bytes, memory_bytes, unread_bytes })
}

/// Each message begins with twice its length. The formats before Kafka 0.11 begin with a zero, and count as none.
fn count_messages(mut rest: &[u8]) -> usize {
    let mut count = 0;
    while let Ok(length @ 1..) = varint(&mut rest)
        && let Some(after) = rest.get((length / 2) as usize..)
    {
        rest = after;
        count += 1;
    }
    count
}

/// Stops one byte above [`BATCH_BYTES_MAX`].
fn decompress(codec: Codec, compressed: &[u8]) -> io::Result<Vec<u8>> {
    let reader: Box<dyn Read> = match codec {
        Codec::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(compressed)),
        Codec::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(compressed)),
        Codec::Zstd => Box::new(zstd::Decoder::with_buffer(compressed)?),
    };

    let mut bytes = Vec::with_capacity(compressed.len().saturating_mul(4).min(BATCH_BYTES_MAX));
    reader.take(BATCH_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Encodes one message, at the first offset and the first time of its batch.
fn substitute(compressed: &[u8], why: &str) -> Vec<u8> {
    fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
        put_varint(out, zigzag(bytes.len() as i64));
        out.extend_from_slice(bytes);
    }

    // These are the attributes, the difference of the time and that of the offset.
    let mut message = vec![0, 0, 0];
    put_bytes(&mut message, &[SUBSTITUTE_KEY, why.as_bytes()].concat());
    put_bytes(&mut message, compressed);
    let header_count = 0;
    message.push(header_count);

    let mut messages = Vec::new();
    put_bytes(&mut messages, &message);
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zeros(count: usize) -> Vec<u8> {
        zstd::encode_all(io::repeat(0).take(count as u64), 1).unwrap()
    }

    fn small_messages(count: usize) -> Vec<u8> {
        zstd::encode_all(&b"\x0e\0\0\0\x01\x02a\0".repeat(count)[..], 1).unwrap()
    }

    #[test]
    fn many_small_messages_count_with_their_overhead() {
        let compressed = small_messages(UNREAD_BYTES_MAX / MESSAGE_OVERHEAD_BYTES);
        let _first = expand(Codec::Zstd, &compressed).unwrap();
        assert!(expand(Codec::Zstd, &compressed).is_none());
    }

    #[test]
    fn a_large_or_damaged_batch_becomes_a_small_substitute() {
        for (codec, compressed, why) in [
            (Codec::Zstd, zeros(BATCH_BYTES_MAX + 1), "more than 32 MiB"),
            (Codec::Zstd, small_messages(MESSAGES_MAX + 1), "more than 250000 messages"),
            (Codec::Zstd, zeros(100)[..9].to_vec(), "cannot be decompressed"),
            (Codec::Gzip, b"no gzip at all".to_vec(), "cannot be decompressed"),
            (Codec::Lz4, b"no lz4 at all".to_vec(), "cannot be decompressed"),
        ] {
            let expanded = expand(codec, &compressed).unwrap();
            assert!(expanded.bytes().len() < compressed.len() + 200);
            assert!(String::from_utf8_lossy(expanded.bytes()).contains(why), "{codec:?}");
        }
    }

    #[test]
    fn batches_are_postponed_until_earlier_ones_are_read() {
        let compressed = zeros(UNREAD_BYTES_MAX / 2);
        let (first, _second) = (expand(Codec::Zstd, &compressed).unwrap(), expand(Codec::Zstd, &compressed).unwrap());
        assert_eq!(first.bytes().len(), UNREAD_BYTES_MAX / 2);
        assert!(expand(Codec::Zstd, &compressed).is_none());

        std::thread::spawn(move || drop(first)).join().unwrap();
        assert!(expand(Codec::Zstd, &compressed).is_some());
    }
}
