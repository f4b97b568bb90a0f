//! The body of the fuzz target `push`: any body is refused, or gives as many valid records as it counts.

use super::decode::{Format, decode};
use super::labels::LabelCache;
use super::writer::Writer;
use config::LokiReceiver;
use logs::record::stored;
use model::otlp::is_possible_time;

/// 2026-03-01T10:00:30Z.
const NOW: u64 = 1_772_359_230_000_000_000;

pub fn push(body: &[u8]) {
    let config = LokiReceiver::default();
    let labels = LabelCache::new(config.label_keys().compile("").expect("there are no rules"));
    for format in [Format::Protobuf, Format::Json, Format::Lines] {
        let mut writer = Writer::new(&labels, config.time, NOW, 1 << 16);
        let decoded = decode(format, body, &mut writer).ok().and_then(|()| writer.finish());
        for stream in decoded.into_iter().flat_map(|decoded| decoded.streams) {
            let records: Vec<_> = stream.parts.iter().flat_map(|part| stored::records(part)).collect();
            assert_eq!(records.len(), stream.entries as usize);
            // A time that was converted may have gained up to a second.
            assert!(records.iter().all(|record| is_possible_time(record.at, NOW + 1_000_000_000)));
        }
    }
}
