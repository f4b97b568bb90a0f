//! Repairs trace and span IDs that do not have OTLP's lengths of 16 and 8 bytes.
//!
//! Backends reject a whole request because of one such ID. Three forms are converted: shorter IDs, IDs in hexadecimal
//! text, and such text that a JSON library decoded as base64. Other IDs are removed, and spans without an ID are
//! dropped.

/// Converts an ID to `length` bytes. The result is empty if the ID is unset or cannot be recognised.
pub fn id(given: &[u8], length: usize) -> Vec<u8> {
    if given.len() == length || given.is_empty() {
        return given.to_vec();
    }
    if given.len() < length {
        // A shorter ID is padded with leading zeros, which is the convention for 64-bit trace IDs.
        return [&vec![0; length - given.len()], given].concat();
    }

    let text = if given.len() == length * 3 / 2 { crate::base64::encode(given).into_bytes() } else { given.to_vec() };
    let digits: Vec<u8> = text.into_iter().filter(|byte| *byte != b'-').collect();
    if digits.len() != 2 * length {
        return Vec::new();
    }
    crate::hex::decode(&digits).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{self, Repair, RequestKind};
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
    use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
    use prost::Message;

    const ID: [u8; 16] =
        [0x0a, 0xf7, 0x65, 0x19, 0x16, 0xcd, 0x43, 0xdd, 0x84, 0x48, 0xeb, 0x21, 0x1c, 0x80, 0x31, 0x9c];
    const HEX: &[u8] = b"0af7651916cd43dd8448eb211c80319c";

    #[derive(Debug, PartialEq)]
    struct Repaired {
        body: Vec<u8>,
        dropped: u32,
    }

    fn repaired(kind: RequestKind, request: &[u8]) -> Option<Repaired> {
        let mut repair = Repair::default();
        let body = otlp::repaired(kind, request, 1 << 20, &mut repair)?;
        Some(Repaired { body, dropped: repair.without_id })
    }

    #[test]
    fn id_is_recognised_in_its_other_forms() {
        assert_eq!(id(&ID, 16), ID);
        assert_eq!(id(HEX, 16), ID);
        assert_eq!(id(b"0AF76519-16CD-43DD-8448-EB211C80319C", 16), ID);
        // These bytes are the hexadecimal text, decoded as base64.
        let decoded = [
            0xd1, 0xa7, 0xfb, 0xeb, 0x9d, 0x7d, 0xd7, 0xa7, 0x1d, 0xe3, 0x77, 0x5d, 0xf3, 0x8e, 0x3c, 0x79, 0xbd, 0xb5,
            0xd5, 0xcf, 0x34, 0xdf, 0x5f, 0x5c,
        ];
        assert_eq!(crate::base64::encode(&decoded).as_bytes(), HEX);
        assert_eq!(id(&decoded, 16), ID);
        assert_eq!(id(&ID[8..], 16), [&[0; 8], &ID[8..]].concat());
        assert_eq!((id(b"", 16), id(&[7; 20], 16), id(&ID, 8)), (vec![], vec![], vec![]));
    }

    fn span(trace_id: &[u8], span_id: &[u8]) -> Span {
        Span { trace_id: trace_id.into(), span_id: span_id.into(), name: "work".into(), ..Span::default() }
    }

    fn traces(spans: Vec<Span>) -> Vec<u8> {
        let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
        ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { scope_spans, ..ResourceSpans::default() }] }
            .encode_to_vec()
    }

    #[test]
    fn spans_without_an_id_are_dropped_and_counted() {
        let good = span(&ID, &ID[..8]);
        let span_id_bytes = &ID[..8];
        let invalid = [
            span(&ID[..8], span_id_bytes),
            span(&[7; 20], span_id_bytes),
            span(&ID, &ID),
            span(&[], span_id_bytes),
            span(&[0; 16], span_id_bytes),
            span(&ID, &[]),
        ];
        let clean = traces(vec![good.clone()]);
        assert!(!otlp::check(RequestKind::Traces, &clean).expect("the request is valid").odd_ids);
        for span in &invalid {
            assert!(
                otlp::check(RequestKind::Traces, &traces(vec![good.clone(), span.clone()]))
                    .expect("the request is valid")
                    .odd_ids,
                "{span:?}"
            );
        }
        let all = traces([&[good.clone()][..], &invalid].concat());
        let repaired = repaired(RequestKind::Traces, &all).expect("the request can be repaired");
        let padded = span(&[&[0; 8], &ID[..8]].concat(), span_id_bytes);
        assert_eq!((repaired.dropped, repaired.body), (5, traces(vec![good, padded])));
    }

    #[test]
    fn log_record_is_kept_without_its_invalid_id() {
        let logs = |trace_id: &[u8]| {
            let record = LogRecord { trace_id: trace_id.into(), event_name: "e".into(), ..LogRecord::default() };
            let scope_logs = vec![ScopeLogs { log_records: vec![record], ..ScopeLogs::default() }];
            ExportLogsServiceRequest { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] }
                .encode_to_vec()
        };
        assert!(!otlp::check(RequestKind::Logs, &logs(&[])).expect("the request is valid").odd_ids);
        for (given, expected) in [(&[7; 20][..], &[][..]), (HEX, &ID)] {
            assert!(otlp::check(RequestKind::Logs, &logs(given)).expect("the request is valid").odd_ids);
            assert_eq!(repaired(RequestKind::Logs, &logs(given)), Some(Repaired { body: logs(expected), dropped: 0 }));
        }
    }
}
