//! Reads and writes protobuf in place.
//!
//! [`Fields`] yields the number and value of each field, with values as slices of the input. When writing, a length
//! that is not known yet is a gap of three bytes that [`close`] fills in.
//!
//! Lengths are untrusted and always checked. Every occurrence of a field is yielded, and the caller merges them.

/// A protobuf decoding error. It is one byte, so that the hot path returns it in a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireError {
    Varint,
    Key,
    WireType,
    Short,
    Group,
    Depth,
    Text,
    Type,
}

impl WireError {
    /// Returns the message for users, which does not include the position.
    pub fn text(self) -> &'static str {
        match self {
            WireError::Varint => "a varint is truncated, longer than ten bytes or larger than 64 bits",
            WireError::Key => "a field has an invalid number",
            WireError::WireType => "a field has an invalid wire type",
            WireError::Short => "a field extends past the end of the message",
            WireError::Group => "an end-group tag has no matching start",
            WireError::Depth => "messages are nested deeper than 100 levels",
            WireError::Text => "a string field is not valid UTF-8",
            WireError::Type => "a known field has the wrong wire type",
        }
    }
}

/// The maximum message nesting depth, as in prost and the C++ and Java decoders.
pub const NESTING_MAX: u32 = 100;

/// The maximum length of a varint, which holds 64 bits in groups of seven.
const VARINT_BYTES_MAX: usize = 10;

pub const VARINT: u8 = 0;
pub const FIXED64: u8 = 1;
pub const LEN: u8 = 2;
pub const GROUP: u8 = 3;
pub const GROUP_END: u8 = 4;
pub const FIXED32: u8 = 5;

/// Reads a varint and advances past it. As in prost, it has at most ten bytes, and the tenth must be 0 or 1.
#[inline(always)]
pub fn varint(b: &mut &[u8]) -> Result<u64, WireError> {
    match b.split_first() {
        Some((&first, rest)) if first < 0x80 => {
            *b = rest; // Nearly all keys and lengths have one byte.
            Ok(u64::from(first))
        }
        Some((&low, [high @ ..0x80, rest @ ..])) => {
            *b = rest;
            Ok(u64::from(low & 0x7f) | u64::from(*high) << 7)
        }
        _ => on_copy(b, long_varint),
    }
}

/// Calls `read` on a copy of the position. Passing its address to a non-inlined function keeps it out of registers.
#[inline(always)]
pub(crate) fn on_copy<'a, T>(b: &mut &'a [u8], read: impl FnOnce(&mut &'a [u8]) -> T) -> T {
    let mut copy = *b;
    let result = read(&mut copy);
    *b = copy;
    result
}

fn long_varint(b: &mut &[u8]) -> Result<u64, WireError> {
    let mut value = 0;
    for (i, &c) in b.iter().take(VARINT_BYTES_MAX).enumerate() {
        value |= u64::from(c & 0x7f) << (7 * i);
        if c < 0x80 {
            if i == VARINT_BYTES_MAX - 1 && c > 1 {
                return Err(WireError::Varint);
            }
            *b = b.get(i + 1..).ok_or(WireError::Varint)?;
            return Ok(value);
        }
    }
    Err(WireError::Varint)
}

/// Reads the number and wire type of the next field.
#[inline(always)]
pub fn key(b: &mut &[u8]) -> Result<(u32, u8), WireError> {
    let key = u32::try_from(varint(b)?).map_err(|_| WireError::Key)?;
    let wire = (key & 7) as u8;
    if wire > FIXED32 {
        return Err(WireError::WireType);
    }
    if key < 8 {
        return Err(WireError::Key);
    }
    Ok((key >> 3, wire))
}

#[inline(always)]
pub fn take<'a>(b: &mut &'a [u8], n: u64) -> Result<&'a [u8], WireError> {
    let n = usize::try_from(n).map_err(|_| WireError::Short)?;
    let (head, rest) = b.split_at_checked(n).ok_or(WireError::Short)?;
    *b = rest;
    Ok(head)
}

#[inline(always)]
pub fn fixed64(b: &mut &[u8]) -> Result<u64, WireError> {
    let (head, rest) = b.split_first_chunk().ok_or(WireError::Short)?;
    *b = rest;
    Ok(u64::from_le_bytes(*head))
}

#[inline(always)]
pub fn fixed32(b: &mut &[u8]) -> Result<u32, WireError> {
    let (head, rest) = b.split_first_chunk().ok_or(WireError::Short)?;
    *b = rest;
    Ok(u32::from_le_bytes(*head))
}

#[inline(always)]
pub fn bytes<'a>(b: &mut &'a [u8]) -> Result<&'a [u8], WireError> {
    let len = varint(b)?;
    take(b, len)
}

/// Returns the rest of a message that begins with this one-byte key. `strip_prefix` would call `memcmp` in some builds.
#[inline(always)]
fn after_key(message: &[u8], key: u8) -> Option<&[u8]> {
    match message {
        [first, rest @ ..] if *first == key => Some(rest),
        _ => None,
    }
}

/// Returns the content of a length-delimited field and what follows it, if the message begins with this one-byte key.
#[inline(always)]
pub(crate) fn split_field(message: &[u8], key: u8) -> Option<(&[u8], &[u8])> {
    let mut rest = after_key(message, key)?;
    let content = bytes(&mut rest).ok()?;
    Some((content, rest))
}

/// Returns the content of a length-delimited field numbered 1 to 15, if the message holds nothing else.
#[inline(always)]
pub fn only_bytes(message: &[u8], field: u32) -> Option<&[u8]> {
    let mut rest = after_key(message, len_key(field))?;
    (varint(&mut rest).ok()? == rest.len() as u64).then_some(rest)
}

/// Returns the value of a varint field numbered 1 to 15, if the message holds nothing else.
#[inline(always)]
pub fn only_varint(message: &[u8], field: u32) -> Option<u64> {
    let mut rest = after_key(message, varint_key(field))?;
    varint(&mut rest).ok().filter(|_| rest.is_empty())
}

/// Whether the bytes are valid UTF-8. Most strings are short and ASCII, for which `is_ascii` would check byte by byte.
#[inline(always)]
pub fn is_text(bytes: &[u8]) -> bool {
    let bits = match bytes.last_chunk() {
        Some(last) => {
            bytes.as_chunks().0.iter().fold(u64::from_ne_bytes(*last), |bits, word| bits | u64::from_ne_bytes(*word))
        }
        None => bytes.iter().fold(0, |bits, byte| bits | byte).into(),
    };
    bits & 0x8080_8080_8080_8080 == 0 || simdutf8::basic::from_utf8(bytes).is_ok()
}

/// Skips a field. `levels` is the remaining nesting depth, which groups consume as in prost.
pub fn skip(b: &mut &[u8], number: u32, wire: u8, levels: u32) -> Result<(), WireError> {
    if levels == 0 {
        return Err(WireError::Depth);
    }
    match wire {
        VARINT => varint(b).map(drop),
        FIXED64 => fixed64(b).map(drop),
        LEN => bytes(b).map(drop),
        FIXED32 => fixed32(b).map(drop),
        GROUP => loop {
            match key(b)? {
                (inner, GROUP_END) if inner == number => return Ok(()),
                (_, GROUP_END) => return Err(WireError::Group),
                (inner, wire) => skip(b, inner, wire, levels - 1)?,
            }
        },
        _ => Err(WireError::Group),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
    /// A group, whose content is skipped. Groups are deprecated, and OTLP does not use them.
    Group,
}

/// Appends the fields of a message whose numbers `is_kept` selects, up to the first error.
pub fn copy_fields(out: &mut Vec<u8>, message: &[u8], is_kept: impl Fn(u32) -> bool) {
    let mut fields = Fields(message);
    loop {
        let before = fields.0;
        let Some(Ok((number, _))) = fields.next() else { return };
        if is_kept(number) {
            out.extend_from_slice(&before[..before.len() - fields.0.len()]);
        }
    }
}

/// Iterates over the fields of one message. After an error it yields nothing more.
#[derive(Clone)]
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    #[inline(always)]
    fn field(&mut self) -> Result<(u32, Value<'a>), WireError> {
        let b = &mut self.0;
        let (number, wire) = key(b)?;
        let value = match wire {
            VARINT => Value::Varint(varint(b)?),
            FIXED64 => Value::Fixed64(fixed64(b)?),
            LEN => Value::Bytes(bytes(b)?),
            FIXED32 => Value::Fixed32(fixed32(b)?),
            _ => {
                on_copy(b, |b| skip(b, number, wire, NESTING_MAX))?;
                Value::Group
            }
        };
        Ok((number, value))
    }

    /// Skips the length-delimited fields with this number, from 1 to 15, that come next. That is faster than reading
    /// them. It stops before a malformed one.
    #[inline(always)]
    pub fn skip_repeats(&mut self, number: u32) {
        while let Some((_, rest)) = split_field(self.0, len_key(number)) {
            self.0 = rest;
        }
    }

    /// Returns the fields before the first error. It is faster than `map_while`, whose `next` is not inlined.
    #[inline(always)]
    pub fn readable(self) -> ReadableFields<'a> {
        ReadableFields(self)
    }
}

/// See [`Fields::readable`].
#[derive(Clone)]
pub struct ReadableFields<'a>(Fields<'a>);

impl<'a> Iterator for ReadableFields<'a> {
    type Item = (u32, Value<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()?.ok()
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Value<'a>), WireError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}

#[inline]
pub fn varint_len(v: u64) -> usize {
    (v.max(1).ilog2() / 7 + 1) as usize
}

#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut v: u64) {
    while v >= 0x80 {
        out.push(v as u8 | 0x80);
        v >>= 7;
    }
    out.push(v as u8);
}

/// Returns the one-byte key of a length-delimited field. `field` must be 1 to 15.
#[inline(always)]
pub const fn len_key(field: u32) -> u8 {
    (field as u8) << 3 | LEN
}

/// Returns the one-byte key of a varint field. `field` must be 1 to 15.
#[inline(always)]
pub const fn varint_key(field: u32) -> u8 {
    (field as u8) << 3 | VARINT
}

/// Returns the one-byte key of a 64-bit field. `field` must be 1 to 15.
#[inline(always)]
pub const fn fixed64_key(field: u32) -> u8 {
    (field as u8) << 3 | FIXED64
}

/// Returns the two-byte key of a field with this wire type. `field` must be 16 to 2047.
#[inline(always)]
pub const fn two_byte_key(field: u32, wire: u8) -> [u8; 2] {
    [(field as u8) << 3 | wire | 0x80, (field >> 4) as u8]
}

/// Appends a length-delimited field. `field` must be 1 to 2047.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, field: u32, b: &[u8]) {
    if field < 16 {
        out.push(len_key(field));
    } else {
        out.extend(two_byte_key(field, LEN));
    }
    put_varint(out, b.len() as u64);
    out.extend_from_slice(b);
}

/// The number of bytes that [`open`] reserves for a length, and the first length that does not fit.
const GAP_BYTES: usize = 3;
const GAP_LIMIT: usize = 1 << (7 * GAP_BYTES);

/// Begins a length-delimited field and reserves three bytes for its length. Pass the result to [`close`].
///
/// The padded varint is valid protobuf and costs at most two bytes. It avoids the sizing pass or the copy that an exact
/// length would need (ADR 0008).
#[inline]
pub fn open(out: &mut Vec<u8>, field: u32) -> usize {
    out.extend_from_slice(&[len_key(field), 0x80, 0x80, 0x00]);
    out.len()
}

/// Fills in the length of everything written since [`open`] returned `start`.
#[inline]
pub fn close(out: &mut Vec<u8>, start: usize) {
    let len = out.len() - start;
    if len < GAP_LIMIT {
        let gap = &mut out[start - GAP_BYTES..start];
        gap[0] = len as u8 | 0x80;
        gap[1] = (len >> 7) as u8 | 0x80;
        gap[2] = (len >> 14) as u8;
    } else {
        widen(out, start, len);
    }
}

/// Moves the content to make space for a length of 2 MiB or more. This is slow but rare.
#[cold]
fn widen(out: &mut Vec<u8>, start: usize, len: usize) {
    let mut exact = Vec::with_capacity(VARINT_BYTES_MAX);
    put_varint(&mut exact, len as u64);
    out.splice(start - GAP_BYTES..start, exact);
}

/// Appends a varint field whose number is below 16.
#[inline]
pub fn put_number(out: &mut Vec<u8>, field: u32, value: u64) {
    out.push(varint_key(field));
    put_varint(out, value);
}

/// Appends a double field whose number is below 16.
#[inline]
pub fn put_double(out: &mut Vec<u8>, field: u32, value: f64) {
    out.push(fixed64_key(field));
    out.extend(value.to_le_bytes());
}

/// Applies the zigzag encoding of `sint64`.
#[inline]
pub fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn prost_varint(mut b: &[u8]) -> Option<(u64, usize)> {
        let whole = b.len();
        let v = prost::encoding::decode_varint(&mut b).ok()?;
        Some((v, whole - b.len()))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn varints_are_decoded_as_by_prost(
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..14),
                prop::collection::vec(0x80u8..=0xff, 8..12),
                (prop::collection::vec(0x80u8..=0xff, 9), any::<u8>()).prop_map(|(mut v, last)| { v.push(last); v }),
            ]
        ) {
            let mut rest = &bytes[..];
            let ours = varint(&mut rest).ok().map(|v| (v, bytes.len() - rest.len()));
            prop_assert_eq!(ours, prost_varint(&bytes));
        }

        #[test]
        fn fields_round_trip(v in any::<u64>()) {
            let mut out = Vec::new();
            put_varint(&mut out, v);
            prop_assert_eq!(out.len(), varint_len(v));
            prop_assert_eq!(varint(&mut &out[..]), Ok(v));
        }

        #[test]
        fn iteration_over_arbitrary_bytes_terminates(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(Fields(&bytes).count() <= bytes.len());
        }
    }

    #[test]
    fn a_patched_length_holds_what_was_written_even_beyond_two_mebibytes() {
        for len in [0, 1, 127, 128, 16_384, GAP_LIMIT - 1, GAP_LIMIT, GAP_LIMIT + 77] {
            let mut out = vec![0xee];
            let at = open(&mut out, 3);
            out.resize(out.len() + len, 7);
            close(&mut out, at);
            put_bytes(&mut out, 4, b"after");
            let fields: Vec<_> = Fields(&out[1..]).map(Result::unwrap).collect();
            assert_eq!(fields, [(3, Value::Bytes(&vec![7; len][..])), (4, Value::Bytes(b"after"))]);
        }
    }

    #[test]
    fn groups_are_skipped_and_their_depth_is_limited() {
        let nested = [0x0b, 0x13, 0x18, 0x05, 0x14, 0x0c, 0x10, 0x01]; // 1 { 2 { 3: 5 } } 2: 1
        let fields: Vec<_> = Fields(&nested).map(Result::unwrap).collect();
        assert_eq!(fields, [(1, Value::Group), (2, Value::Varint(1))]);
        let endless = vec![0x0b; 1 << 20];
        assert_eq!(Fields(&endless).last(), Some(Err(WireError::Depth)));
        assert_eq!(Fields(&[0x0b, 0x14]).last(), Some(Err(WireError::Group)));
    }

    #[test]
    fn invalid_byte_is_found_at_any_offset() {
        for (before, after) in (0..40).flat_map(|before| (0..40).map(move |after| (before, after))) {
            let around = |middle: &[u8]| [&b"a".repeat(before), middle, &b"a".repeat(after)].concat();
            assert!(
                is_text(&around(b"")) && is_text(&around("ß".as_bytes())) && !is_text(&around(b"\x80")),
                "{before}, {after}"
            );
        }
    }
}
