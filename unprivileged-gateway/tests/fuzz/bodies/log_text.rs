//! Any text and any layout give no time in the future, and `auto` joins lines without losing or repeating a byte.

use logs::multiline::certain_parts;
use logs::parse::{History, Parser, Settings};
use logs::time::Reference;
use model::otlp::AHEAD_NS_MAX;

/// 2026-03-01T10:00:30Z.
const NOW: u64 = 1_772_359_230_000_000_000;

/// The first line is also tried as a layout.
pub(crate) fn record(data: &[u8]) {
    let layout = String::from_utf8_lossy(data).lines().next().unwrap_or_default().to_owned();
    let all_fields = Settings { keeps_all: true, ..Settings::default() };
    for settings in [Settings::default(), all_fields, Settings { layouts: vec![layout], ..Settings::default() }] {
        let Ok(parser) = Parser::new("fuzz", &settings, &[], &mut Default::default()) else { continue };
        let mut history = History::default();
        for text in data.split(|byte| *byte == b'\n').chain([data]) {
            let parsed = parser.parse(text, Reference::of_receipt(NOW), None, &mut history);
            assert!(parsed.at.is_none_or(|at| at <= NOW + AHEAD_NS_MAX));
        }
    }
    let parts: Vec<&[u8]> = certain_parts(data).into_iter().map(|part| &data[part]).collect();
    assert_eq!(parts.join(&b'\n'), data);
}
