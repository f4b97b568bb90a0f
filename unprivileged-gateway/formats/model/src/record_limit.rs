//! Limits the number of records in a request or a frame.
//!
//! Readers need some memory for each record, however small it is. With this limit that memory is proportional to the
//! size of the data. Real records never reach the limit, because a time and one character take [`RECORD_BYTES_MIN`].

use crate::divide::{LOGS_OR_SPANS, POINTS, messages};
use crate::envelope::FrameKind;
use crate::proto::remote_write::write_request;

/// This many records are allowed whatever their size.
pub const RECORDS_MAX: usize = 1 << 20;
/// More records are allowed if they have this size on average.
const RECORD_BYTES_MIN: usize = 16;
/// The size of an empty message within another one.
const MESSAGE_BYTES_MIN: usize = 2;

pub const TOO_MANY_RECORDS: &str =
    "there are more than 1048576 records of less than 16 bytes on average; send fewer records at a time";

/// Whether data has too many records, or too many of the resources, scopes or metrics that enclose them.
pub fn is_exceeded(kind: FrameKind, data: &[u8]) -> bool {
    let max = RECORDS_MAX.max(data.len() / RECORD_BYTES_MIN);
    let path: &[&[u32]] = match kind {
        FrameKind::OtlpLogs | FrameKind::OtlpTraces => &LOGS_OR_SPANS,
        FrameKind::OtlpMetrics => &POINTS,
        FrameKind::Series => &[&[write_request::TIMESERIES, write_request::METADATA]],
        FrameKind::LogChunk => return data.len() > max && data.iter().filter(|byte| **byte == b'\n').count() > max,
        // A stored log record has a header of its own, and a profile is one record.
        FrameKind::LogRecords
        | FrameKind::Pprof
        | FrameKind::PyroscopeIngest
        | FrameKind::Quarantined
        | FrameKind::Derived => return false,
    };
    data.len() > max * MESSAGE_BYTES_MIN && !fits(data, path, &mut [max; POINTS.len()])
}

/// `remaining` has the number of messages that each level of `path` may still have.
fn fits(message: &[u8], path: &[&[u32]], remaining: &mut [usize]) -> bool {
    let ([numbers, path_below @ ..], [remaining, remaining_below @ ..]) = (path, remaining) else { return true };
    for (_, inner) in messages(message, numbers) {
        if *remaining == 0 || !fits(inner, path_below, remaining_below) {
            return false;
        }
        *remaining -= 1;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::put_bytes;

    /// Returns `count` fields of `bytes` bytes each at the end of a path of field numbers.
    fn nested(path: &[u32], bytes: usize, count: usize) -> Vec<u8> {
        let mut field = Vec::new();
        if let [number] = path {
            put_bytes(&mut field, *number, &vec![0; bytes - MESSAGE_BYTES_MIN]);
            return field.repeat(count);
        }
        put_bytes(&mut field, path[0], &nested(&path[1..], bytes, count));
        field
    }

    #[test]
    fn only_very_many_and_very_small_records_exceed_the_limit() {
        let paths: [(FrameKind, &[u32]); 5] = [
            (FrameKind::OtlpLogs, &[1]),
            (FrameKind::OtlpLogs, &[1, 2]),
            (FrameKind::OtlpTraces, &[1, 2, 2]),
            (FrameKind::OtlpMetrics, &[1, 2, 2, 5, 1]),
            (FrameKind::Series, &[1]),
        ];
        for (kind, path) in paths {
            assert!(is_exceeded(kind, &nested(path, 2, RECORDS_MAX + 1)), "{kind:?} {path:?}");
        }
        assert!(!is_exceeded(FrameKind::OtlpLogs, &nested(&[1, 2, 2], 2, RECORDS_MAX)));
        assert!(!is_exceeded(FrameKind::OtlpLogs, &nested(&[1, 2, 2], RECORD_BYTES_MIN, RECORDS_MAX + 1)));

        let lines = vec![b'\n'; RECORDS_MAX + 1];
        assert!(is_exceeded(FrameKind::LogChunk, &lines) && !is_exceeded(FrameKind::LogChunk, &lines[1..]));
    }
}
