//! Bodies that look like an exporter's, made for next to nothing.
//!
//! Names and labels are written once for all targets, and a request fills in the numbers. Two of three series are counters that grow at a pace of
//! their own; as in real exporters, some are constant. Limitation: all targets have the same series, so what a scraper shares between targets it
//! shares fully.

use std::fmt::Write as _;

/// Series of one family: this many label sets, or the buckets, sum and count of one histogram.
const FAMILY: usize = 12;
const HANDLERS: [&str; 4] = ["/api/v1/orders", "/api/v1/orders/{id}", "/checkout", "/healthz"];
const CODES: [&str; 3] = ["200", "404", "500"];
const BOUNDS: [&str; FAMILY - 2] = ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "+Inf"];

/// How a series' value continues.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ValueKind {
    /// So many a second.
    Counter(u32),
    /// Up and down around a mean.
    Gauge,
    /// What a second adds to a histogram's bucket; buckets are cumulative.
    Bucket(u32),
}

/// The text before each number, and how the number changes.
pub struct BodyTemplate {
    blanks: Vec<(Box<str>, ValueKind)>,
    bytes: usize,
}

impl BodyTemplate {
    /// A template with exactly `series` series.
    pub fn new(series: usize) -> BodyTemplate {
        let mut blanks = Vec::with_capacity(series);
        let mut text = String::new();
        let mut add = |text: &mut String, pace| {
            if blanks.len() < series {
                blanks.push((std::mem::take(text).into_boxed_str(), pace));
            }
        };
        for family in 0..series.div_ceil(FAMILY) {
            let pace = |i: usize| ((family * 31 + i * 17) % 40) as u32;
            match family % 3 {
                0 => {
                    let name = format!("app_http_requests_{family}_total");
                    let _ =
                        write!(text, "# HELP {name} Requests served, by handler and code.\n# TYPE {name} counter\n");
                    for i in 0..FAMILY {
                        let (handler, code) = (HANDLERS[i % 4], CODES[i / 4]);
                        let _ = write!(text, "{name}{{handler=\"{handler}\",code=\"{code}\",method=\"GET\"}} ");
                        // Errors are rare: a third of the counters is constant.
                        add(&mut text, ValueKind::Counter(if code == "500" { 0 } else { 1 + pace(i) }));
                    }
                }
                1 => {
                    let name = format!("app_request_duration_{family}_seconds");
                    let _ = write!(text, "# HELP {name} How long requests took.\n# TYPE {name} histogram\n");
                    for (i, bound) in BOUNDS.iter().enumerate() {
                        let _ = write!(text, "{name}_bucket{{le=\"{bound}\"}} ");
                        add(&mut text, ValueKind::Bucket(1 + i as u32));
                    }
                    for (part, pace) in
                        [("sum", ValueKind::Counter(3)), ("count", ValueKind::Bucket(BOUNDS.len() as u32))]
                    {
                        let _ = write!(text, "{name}_{part} ");
                        add(&mut text, pace);
                    }
                }
                _ => {
                    let name = format!("app_pool_{family}_connections");
                    let _ = write!(text, "# HELP {name} Connections of a pool.\n# TYPE {name} gauge\n");
                    for i in 0..FAMILY {
                        let _ = write!(text, "{name}{{pool=\"shard-{i:02}\",state=\"busy\"}} ");
                        add(&mut text, ValueKind::Gauge);
                    }
                }
            }
        }
        let bytes = blanks.iter().map(|(text, _)| text.len() + 12).sum();
        BodyTemplate { blanks, bytes }
    }

    /// The body of one target, `age_s` seconds after the start, as text 0.0.4.
    pub fn fill(&self, target: usize, age_s: u64) -> String {
        let mut body = String::with_capacity(self.bytes);
        for (i, (text, pace)) in self.blanks.iter().enumerate() {
            body.push_str(text);
            let seed = (target as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(i as u64 * 7_919) >> 7;
            let value = match pace {
                ValueKind::Counter(pace) => seed % 1_000_000 + age_s * u64::from(*pace),
                ValueKind::Gauge => seed % 50 + (age_s + seed) % 13,
                ValueKind::Bucket(share) => (target as u64 % 1_000 + age_s) * u64::from(*share),
            };
            let _ = writeln!(body, "{value}");
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(body: &str) -> Vec<u64> {
        body.lines().filter(|l| !l.starts_with('#')).map(|l| l.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn a_body_has_as_many_different_series_as_configured_and_counters_only_rise() {
        for series in [1, 12, 100, 500] {
            let form = BodyTemplate::new(series);
            let (first, later) = (form.fill(7, 0), form.fill(7, 30));
            let names: std::collections::HashSet<_> =
                first.lines().filter(|l| !l.starts_with('#')).map(|l| l.rsplit_once(' ').unwrap().0).collect();
            assert_eq!(names.len(), series);
            let falls = form.blanks.iter().zip(values(&first).into_iter().zip(values(&later)));
            assert!(falls.into_iter().all(|((_, pace), (a, b))| *pace == ValueKind::Gauge || a <= b));
            assert_ne!(first, later);
            assert_ne!(first, form.fill(8, 0));
        }
    }
}
