//! Arbitrary OTLP/JSON is either rejected or converted to a valid protobuf request within the size limit.

use super::{GROWTH_MAX, convert};
use model::otlp::{RequestKind, check};
use model::signal::Signal;

const BYTES_MAX: usize = 64 << 10;

pub(crate) fn request(text: &[u8]) {
    let signals = [
        (Signal::Logs, RequestKind::Logs),
        (Signal::Traces, RequestKind::Traces),
        (Signal::Metrics, RequestKind::Metrics),
    ];
    for (signal, kind) in signals {
        if let Ok((protobuf, _)) = convert(signal, text, BYTES_MAX) {
            assert!(protobuf.len() <= BYTES_MAX.min(text.len() * GROWTH_MAX as usize));
            check(kind, &protobuf).expect("a converted request is valid");
        }
    }
}
