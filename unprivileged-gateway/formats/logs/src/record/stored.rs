//! The encoding of records in a frame of the kind [`model::envelope::FrameKind::LogRecords`]; see `docs/wire.md`.
//!
//! The stored records are final. A reader needs neither the configuration nor other frames.

use super::fields::put;
use super::{Fields, Record};
use crate::cri::Stream;
use crate::level::{self, LEVELS};
use model::{Malformed, wire};
use std::borrow::Cow;

/// The byte for [`level::NO_LEVEL`].
const NO_LEVEL: u8 = 255;

/// This is added to the byte of the level.
const TIME_OF_RECEIPT: u8 = 64;
/// The bits of that byte which hold the level.
const LEVEL_BITS: u8 = TIME_OF_RECEIPT - 1;

const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const CUT: u8 = 4;
const TRACE_ID: u8 = 8;
const SPAN_ID: u8 = 16;
const FIELDS: u8 = 32;
/// These flags are reserved. A record that has one cannot be read by this release.
const UNKNOWN: u8 = 64 | 128;

/// Appends a record.
#[inline]
pub fn write(out: &mut Vec<u8>, record: &Record<'_>) {
    let has_fields = !record.labels.is_empty() || !record.metadata.is_empty();
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let flags = flag(record.stream == Some(Stream::Stdout), STDOUT)
        | flag(record.stream == Some(Stream::Stderr), STDERR)
        | flag(record.cut, CUT)
        | flag(record.trace_id.is_some(), TRACE_ID)
        | flag(record.span_id.is_some(), SPAN_ID)
        | flag(has_fields, FIELDS);
    let level = match record.parsed_level {
        None => 0,
        Some(level::NO_LEVEL) => NO_LEVEL,
        Some(level) => level::index(level) as u8 + 1,
    };
    let level = if record.has_time_of_receipt { level & LEVEL_BITS | TIME_OF_RECEIPT } else { level };
    out.extend_from_slice(&[flags, level]);
    out.extend_from_slice(&record.at.to_le_bytes());
    if let Some(id) = &record.trace_id {
        out.extend_from_slice(id);
    }
    if let Some(id) = &record.span_id {
        out.extend_from_slice(id);
    }
    if has_fields {
        put(out, &record.labels.0);
        put(out, &record.metadata.0);
    }
    put(out, &record.text);
}

/// Removes a record from the front of `rest`. Returns `None` at the end, or if the bytes are not a record.
#[inline(always)]
pub fn read<'a>(rest: &mut &'a [u8]) -> Option<Record<'a>> {
    let [flags, level] = take(rest).filter(|[flags, _]| flags & UNKNOWN == 0)?;
    let has = |flag: u8| flags & flag != 0;
    let at = u64::from_le_bytes(take(rest)?);
    let trace_id = if has(TRACE_ID) { Some(take(rest)?) } else { None };
    let span_id = if has(SPAN_ID) { Some(take(rest)?) } else { None };
    let mut bytes = || wire::bytes(rest).ok().map(Cow::Borrowed);
    let (labels, metadata) = if has(FIELDS) { (Fields(bytes()?), Fields(bytes()?)) } else { Default::default() };
    Some(Record {
        at,
        has_time_of_receipt: level & !LEVEL_BITS == TIME_OF_RECEIPT,
        stream: if has(STDOUT) { Some(Stream::Stdout) } else { has(STDERR).then_some(Stream::Stderr) },
        text: bytes()?,
        cut: has(CUT),
        parsed_level: LEVELS
            .get(usize::from(level & LEVEL_BITS).wrapping_sub(1))
            .copied()
            .or((level & LEVEL_BITS == LEVEL_BITS).then_some(level::NO_LEVEL)),
        trace_id,
        span_id,
        labels,
        metadata,
    })
}

#[inline]
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*taken)
}

/// Returns the records up to the first one that is malformed.
pub fn records(mut rest: &[u8]) -> impl Iterator<Item = Record<'_>> {
    std::iter::from_fn(move || read(&mut rest))
}

/// Checks that all bytes are records.
pub fn check(bytes: &[u8]) -> Result<(), Malformed> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = bytes.len() - rest.len();
        let what = "a record is truncated, or was written by a newer version";
        read(&mut rest).ok_or(Malformed { part: "log records", what, at })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fields(pairs: &[(&str, &str)]) -> Fields<'static> {
        let mut fields = Fields::default();
        for (name, value) in pairs {
            fields.set(name.as_bytes(), value.as_bytes());
        }
        fields
    }

    #[test]
    fn records_have_the_documented_bytes() {
        let full = Record {
            at: 0x0102,
            has_time_of_receipt: false,
            stream: Some(Stream::Stderr),
            text: Cow::Borrowed(b"a\nb"),
            cut: true,
            parsed_level: Some("error"),
            trace_id: Some([b't'; 16]),
            span_id: Some([b's'; 8]),
            labels: fields(&[("k", "old"), ("k", "v")]),
            metadata: fields(&[("m", "")]),
        };
        let stored = b"\x3e\x05\x02\x01\0\0\0\0\0\0ttttttttttttttttssssssss\x04\x01k\x01v\x03\x01m\0\x03a\nb\
            \0\0\0\0\0\0\0\0\0\0\0";
        let all = [full, Record::default()];
        let mut written = Vec::new();
        for record in &all {
            write(&mut written, record);
        }
        assert_eq!(written, stored);
        assert_eq!(records(stored).collect::<Vec<_>>(), all);
        assert_eq!(check(stored), Ok(()));
        assert_eq!(check(&stored[..stored.len() - 1]).map_err(|error| error.at), Err(stored.len() - 11));
        assert!(check(b"\x40\0\0\0\0\0\0\0\0\0\0").is_err(), "a reserved flag must not be ignored");
    }

    #[test]
    fn a_time_of_receipt_is_stored_with_any_level() {
        for parsed_level in LEVELS.map(Some).into_iter().chain([None, Some(level::NO_LEVEL)]) {
            for has_time_of_receipt in [false, true] {
                let record = Record { parsed_level, has_time_of_receipt, ..Record::default() };
                let mut written = Vec::new();
                write(&mut written, &record);
                assert_eq!(read(&mut &written[..]), Some(record));
            }
        }
    }

    proptest! {
            #[test]
            fn reading_arbitrary_bytes_never_panics(bytes in prop::collection::vec(0..64_u8, 0..120)) {
                let _ = check(&bytes);
    for record in records(&bytes) {
    let _ = record.labels.iter().chain(record.metadata.iter()).count();
    }
            }
        }
}
