//! A line chart of samples over time, as SVG. The steady phases are shaded and labelled with their rate.

use super::round::Sample;
use std::fmt;

const WIDTH: f64 = 560.0;
const HEIGHT: f64 = 190.0;
const LEFT: f64 = 44.0;
const MARGIN: f64 = 20.0;

/// A line's name, and the function that reads its value from a sample.
pub(super) type Line = (&'static str, fn(&Sample) -> Option<f64>);

pub(super) struct Chart<'a> {
    pub(super) title: &'a str,
    pub(super) lines: &'a [Line],
    pub(super) samples: &'a [Sample],
}

/// Formats a number compactly, such as `0.25`, `50k` or `1.5M`.
pub(super) fn short(value: f64) -> String {
    let (divisor, suffix) = [(1e6, "M"), (1e3, "k")].into_iter().find(|(from, _)| value >= *from).unwrap_or((1.0, ""));
    format!("{}{suffix}", (value / divisor * 1e3).round() / 1e3)
}

/// Returns up to six round numbers from 0 to at least `max`.
fn ticks(max: f64) -> Vec<f64> {
    let max = if max > 0.0 { max } else { 1.0 };
    let power = 10f64.powf((max / 5.0).log10().floor());
    let step = power * [1.0, 2.0, 2.5, 5.0].into_iter().find(|factor| 5.0 * factor * power >= max).unwrap_or(10.0);
    (0..=(max / step).ceil() as u32).map(|i| f64::from(i) * step).collect()
}

impl fmt::Display for Chart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Chart { title, lines, samples } = *self;
        let levels = ticks(lines.iter().flat_map(|(_, value)| samples.iter().filter_map(value)).fold(0.0, f64::max));
        let top = levels.last().unwrap_or(&1.0);
        let end = samples.last().map_or(1.0, |sample| sample.at_s);
        let x = |at_s: f64| (LEFT + at_s / end * (WIDTH - LEFT - MARGIN)).round();
        let y = |value: f64| HEIGHT - MARGIN - value / top * (HEIGHT - 2.0 * MARGIN);
        write!(f, "<figure><figcaption><b>{title}</b>")?;
        for (i, (name, _)) in lines.iter().enumerate() {
            write!(f, " <span class='line{i}'>{name}</span>")?;
        }
        write!(f, "</figcaption><svg viewBox='0 0 {WIDTH} {HEIGHT}' role='img' aria-label='{title}'>")?;
        for phase in samples.chunk_by(|a, b| a.phase == b.phase).filter(|phase| phase[0].phase == "steady") {
            let from = x(phase[0].at_s - 1.0);
            let to = x(phase[phase.len() - 1].at_s);
            write!(f, "<rect x='{from}' y='{MARGIN}' width='{}' height='{}'/>", to - from, HEIGHT - 2.0 * MARGIN)?;
            write!(f, "<text x='{}' y='13'>{}</text>", from.midpoint(to), short(phase[0].rate.into()))?;
        }
        for level in &levels {
            write!(f, "<path class='grid' d='M{LEFT} {:.1}H{}'/>", y(*level), x(end))?;
            write!(f, "<text class='level' x='{}' y='{:.1}'>{}</text>", LEFT - 6.0, y(*level) + 4.0, short(*level))?;
        }
        for at_s in ticks(end).into_iter().filter(|at_s| *at_s <= end) {
            write!(f, "<text x='{}' y='{}'>{} s</text>", x(at_s), HEIGHT - 4.0, short(at_s))?;
        }
        for (i, (_, value)) in lines.iter().enumerate().rev() {
            write!(f, "<path class='line{i}' d='")?;
            let mut command = 'M';
            for sample in samples {
                if let Some(value) = value(sample) {
                    write!(f, "{command}{} {:.1}", x(sample.at_s), y(value))?;
                }
                command = if value(sample).is_some() { 'L' } else { 'M' };
            }
            write!(f, "'/>")?;
        }
        writeln!(f, "</svg></figure>")
    }
}
