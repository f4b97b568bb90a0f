//! Formats the numbers and curves that several commands print.

use super::duration;

pub(super) fn decimal(value: impl Into<Option<f64>>) -> String {
    value.into().map_or("-".into(), |number| format!("{number:.2}"))
}

pub(super) fn milliseconds(value: impl Into<Option<f64>>) -> String {
    value.into().map_or("-".into(), |ms| duration(ms * 1e6))
}

pub(super) fn share(part: f64, whole: f64) -> String {
    match 100.0 * part / whole {
        percent if percent >= 0.1 => format!("{percent:.1} %"),
        percent if percent > 0.0 => "<0.1 %".into(),
        _ => "-".into(),
    }
}

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Draws one character per value, scaled from zero to the highest one. A missing value is a dot.
pub(super) fn curve(values: &[Option<f64>]) -> String {
    let highest = values.iter().flatten().fold(f64::MIN_POSITIVE, |highest, value| value.max(highest));
    let bar = |value: f64| BARS[((value / highest * 7.0).round() as usize).min(7)];
    values.iter().map(|value| value.map_or('·', bar)).collect()
}
