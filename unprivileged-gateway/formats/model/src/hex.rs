//! Hexadecimal text. It is written in lowercase, and read in either case, without a sign or a prefix.

/// The two digits of each byte. The IDs of every record are encoded, so a byte should cost only one lookup.
static PAIRS: [[u8; 2]; 256] = {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut table = [[0; 2]; 256];
    let mut i = 0;
    while i < 256 {
        table[i] = [DIGITS[i >> 4], DIGITS[i & 15]];
        i += 1;
    }
    table
};

#[inline]
pub fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(bytes.iter().flat_map(|&byte| PAIRS[usize::from(byte)]));
}

pub fn encode(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|&byte| PAIRS[usize::from(byte)]).map(char::from).collect()
}

/// Encodes an ID without allocating. `as_flattened` turns the result into text.
#[inline]
pub fn encode_array<const N: usize>(bytes: &[u8; N]) -> [[u8; 2]; N] {
    bytes.map(|byte| PAIRS[usize::from(byte)])
}

/// Returns `None` unless the text consists of pairs of digits.
pub fn decode(text: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_chunks::<2>() else { return None };
    pairs.iter().map(|pair| Some(number(pair)? as u8)).collect()
}

/// Decodes an ID of exactly `N` bytes without allocating.
pub fn decode_array<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    if text.len() != 2 * N {
        return None;
    }

    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        *byte = number(pair)? as u8;
    }
    Some(bytes)
}

/// Reads the digits of an escape sequence, of which the caller passes at most eight.
#[inline]
pub fn number(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number << 4 | char::from(*digit).to_digit(16)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_written_in_lowercase_and_read_in_either_case() {
        for byte in 0..=u8::MAX {
            let bytes = [byte, 0x0a];
            let text = format!("{byte:02x}0a");
            let mut appended = Vec::new();
            append(&mut appended, &bytes);

            assert_eq!(appended, text.as_bytes());
            assert_eq!(encode(&bytes), text);
            assert_eq!(encode_array(&bytes).as_flattened(), text.as_bytes());
            assert_eq!(decode(text.as_bytes()), Some(bytes.to_vec()));
            assert_eq!(decode_array(text.to_uppercase().as_bytes()), Some(bytes));
        }
    }

    #[test]
    fn only_pairs_of_digits_are_decoded() {
        for text in ["616", "61616", "+161", "0x61", "61 6", "é61"] {
            assert_eq!(decode(text.as_bytes()), None, "{text}");
            assert_eq!(decode_array::<2>(text.as_bytes()), None, "{text}");
        }
    }
}
