//! What an OTLP receiver refuses: the collector's, which Tempo and Loki use, and Tempo's own rules for spans.
//!
//! One wrong id refuses the whole request. Limitation: of metrics and profiles nothing is known here.

use super::record::RecordKind;
use crate::wire::{Fields, Malformed, Value, messages};

/// Why a request is refused whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It cannot be decoded: HTTP 400, gRPC INTERNAL.
    Unmarshal(String),
    /// It is decoded and not accepted: HTTP 400, gRPC INVALID_ARGUMENT.
    Invalid(&'static str),
}

impl From<Malformed> for Refusal {
    fn from(malformed: Malformed) -> Refusal {
        Refusal::Unmarshal(malformed.to_string())
    }
}

/// Ids of records in the order of their fields: field number and length.
const LOG_IDS: [(u32, usize); 2] = [(9, 16), (10, 8)];
const SPAN_IDS: [(u32, usize); 3] = [(1, 16), (2, 8), (4, 8)];
const LINK_IDS: [(u32, usize); 2] = [(1, 16), (2, 8)];
const SPAN_LINKS: u32 = 13;

/// The collector's part: ids that are neither empty nor of their length.
pub(super) fn unmarshal(lane: RecordKind, request: &[u8]) -> Result<(), Refusal> {
    records(request, |record| match lane {
        RecordKind::OtlpTraces => {
            lengths(record, &SPAN_IDS)?;
            messages(record, SPAN_LINKS).try_for_each(|link| lengths(link?, &LINK_IDS))
        }
        _ => lengths(record, &LOG_IDS),
    })
}

/// Tempo's part: each span has a trace id and a span id.
pub(super) fn spans(request: &[u8]) -> Result<(), Refusal> {
    records(request, |span| {
        let is_empty =
            |field| messages(span, field).next().and_then(Result::ok).is_none_or(|id| id.iter().all(|b| *b == 0));
        match (is_empty(1), is_empty(2)) {
            (true, _) => Err(Refusal::Invalid("trace ids must be 128 bit, received 0 bits")),
            (_, true) => Err(Refusal::Invalid("span ids must be 64 bit and not all zero, received 0 bits")),
            _ => Ok(()),
        }
    })
}

fn records(request: &[u8], mut check: impl FnMut(&[u8]) -> Result<(), Refusal>) -> Result<(), Refusal> {
    for resource in messages(request, 1) {
        for scope in messages(resource?, 2) {
            for record in messages(scope?, 2) {
                check(record?)?;
            }
        }
    }
    Ok(())
}

fn lengths(record: &[u8], ids: &[(u32, usize)]) -> Result<(), Refusal> {
    for field in Fields(record) {
        if let (number, Value::Bytes(id)) = field?
            && let Some((_, length)) = ids.iter().find(|(n, _)| *n == number)
            && !id.is_empty()
            && id.len() != *length
        {
            let name = if *length == 16 { "TraceID" } else { "SpanID" };
            return Err(Refusal::Unmarshal(format!("unmarshal: invalid {name} length")));
        }
    }
    Ok(())
}
