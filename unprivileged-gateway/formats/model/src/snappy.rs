//! Snappy compression into blocks that can be concatenated.
//!
//! Snappy splits its input into blocks of 64 KiB, and no block refers to another. Separately compressed blocks
//! therefore become one message when the total length is prepended, and nothing is compressed twice.

use crate::wire::varint_len;

/// Snappy's block size. Back-references never cross a block boundary.
pub const BLOCK: usize = 64 << 10;

pub struct Snappy {
    encoder: snap::raw::Encoder,
    scratch: Vec<u8>,
}

impl Default for Snappy {
    fn default() -> Snappy {
        let scratch = vec![0; snap::raw::max_compress_len(BLOCK)];
        Snappy { encoder: snap::raw::Encoder::new(), scratch }
    }
}

impl Snappy {
    /// Appends the compressed blocks, without the length that begins a complete message.
    pub fn blocks(&mut self, raw: &[u8], out: &mut Vec<u8>) {
        for block in raw.chunks(BLOCK) {
            match self.encoder.compress(block, &mut self.scratch) {
                Ok(n) => out.extend_from_slice(&self.scratch[varint_len(block.len() as u64)..n]),
                // This cannot happen, because the buffer has the maximum compressed size. A literal is still valid.
                Err(_) => Snappy::literal(block, out),
            }
        }
    }

    /// Appends the bytes uncompressed, as literal elements with a two-byte length.
    pub fn literal(raw: &[u8], out: &mut Vec<u8>) {
        const LITERAL_TWO_BYTES: u8 = 61 << 2;
        for part in raw.chunks(BLOCK) {
            out.push(LITERAL_TWO_BYTES);
            out.extend_from_slice(&((part.len() - 1) as u16).to_le_bytes());
            out.extend_from_slice(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::put_varint;
    use proptest::prelude::*;

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(64))]

            #[test]
            fn concatenated_blocks_are_one_message(
                parts in prop::collection::vec((any::<u8>(), 0usize..200_000, any::<bool>()), 0..5)
            ) {
                let mut snappy = Snappy::default();
    let mut raw = Vec::new();
    let mut body = Vec::new();
                for (byte, len, literal) in parts {
                    let part: Vec<u8> = (0..len).map(|i| byte.wrapping_mul((i / 7) as u8)).collect();
                    if literal { Snappy::literal(&part, &mut body) } else { snappy.blocks(&part, &mut body) }
                    raw.extend_from_slice(&part);
                }
                let mut message = Vec::new();
                put_varint(&mut message, raw.len() as u64);
                message.extend_from_slice(&body);
                prop_assert_eq!(snap::raw::Decoder::new().decompress_vec(&message).unwrap(), raw);
            }
        }
}
