//! Simulates the validation of the collector's OTLP receiver, which Tempo and Loki use, and Tempo's rules for spans.
//!
//! One invalid ID fails the whole request. Metrics and profiles are not supported.

use super::record::RecordKind;
use crate::wire::{Fields, Malformed, Value, messages};

/// The reason why a whole request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The request cannot be decoded (HTTP 400, gRPC INTERNAL).
    Unmarshal(String),
    /// The request is decoded but invalid (HTTP 400, gRPC INVALID_ARGUMENT).
    Invalid(&'static str),
}

impl From<Malformed> for Refusal {
    fn from(malformed: Malformed) -> Refusal {
        Refusal::Unmarshal(malformed.to_string())
    }
}

/// The field number and length of each ID in a record.
const LOG_IDS: [(u32, usize); 2] = [(9, 16), (10, 8)];
const SPAN_IDS: [(u32, usize); 3] = [(1, 16), (2, 8), (4, 8)];
const LINK_IDS: [(u32, usize); 2] = [(1, 16), (2, 8)];
const SPAN_LINKS: u32 = 13;

/// Checks, like the collector, that each ID is empty or has the right length.
pub(super) fn unmarshal(lane: RecordKind, request: &[u8]) -> Result<(), Refusal> {
    records(request, |record| match lane {
        RecordKind::OtlpTraces => {
            lengths(record, &SPAN_IDS)?;
            messages(record, SPAN_LINKS).try_for_each(|link| lengths(link?, &LINK_IDS))
        }
        _ => lengths(record, &LOG_IDS),
    })
}

/// Checks, like Tempo, that each span has a trace ID and a span ID.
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
